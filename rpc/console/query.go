package console

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// The views that need records from [Config.Read].
const (
	ViewLocks  = "locks"
	ViewQueues = "queues"
)

const (
	viewReplicas  = "replicas"
	viewMigration = "migration"
	viewAudit     = "audit"
	viewNodes     = "nodes"

	searchMax = 512  // bytes
	pagesMax  = 1000 // a page needs the rows before it in memory
)

var views = []string{ViewLocks, ViewQueues, viewReplicas, viewMigration, viewAudit, viewNodes}

// Query selects the rows of a page.
type Query struct {
	View   string
	Search string
	Page   int // from 1; each has [LocksMax] rows

	words []string
}

var endsInPull = regexp.MustCompile(`#\d+$`)

func parseQuery(values url.Values) (q Query, err error) {
	q = Query{View: cmp.Or(values.Get("view"), ViewLocks), Search: strings.TrimSpace(values.Get("q"))}
	q.Page, err = strconv.Atoi(cmp.Or(values.Get("page"), "1"))
	switch {
	case !slices.Contains(views, q.View):
		return Query{}, invalid("unknown view %q: use one of %s", q.View, strings.Join(views, ", "))
	case err != nil || q.Page < 1 || q.Page > pagesMax:
		return Query{}, invalid("the page must be a number from 1 to %d: narrow the search to see other rows", pagesMax)
	case len(q.Search) > searchMax:
		return Query{}, invalid("the search exceeds %d bytes", searchMax)
	}
	for word := range strings.FieldsSeq(strings.ToLower(q.Search)) {
		if endsInPull.MatchString(word) {
			word += " " // #14 must not find #140
		}
		q.words = append(q.words, word)
	}
	return q, nil
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", lockcluster.ErrInvalid, fmt.Sprintf(format, args...))
}

// Matches reports whether every word of the search occurs in one of the fields of a row, ignoring case.
func (q Query) Matches(fields ...string) bool {
	text := strings.ToLower(strings.Join(fields, " ") + " ")
	return !slices.ContainsFunc(q.words, func(word string) bool { return !strings.Contains(text, word) })
}

// Rows returns the positions, among all matching rows, of the page's first row and of the row after its last.
func (q Query) Rows() (from, to int) { return (q.Page - 1) * LocksMax, q.Page * LocksMax }

// pageOf returns the rows of all that are on the query's page.
func pageOf[T any](q Query, all []T) []T {
	from, to := q.Rows()
	return all[min(from, len(all)):min(to, len(all))]
}

// Name returns an owner as people search for it: REPO#NUMBER, or its id.
func Name(o lockcluster.Owner) string {
	if o.ID != "" {
		return o.ID
	}
	return o.Repo + "#" + strconv.Itoa(o.Pull)
}
