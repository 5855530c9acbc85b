package ledger

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
)

// Retention limits all histories of a namespace together.
type Retention struct {
	Age   time.Duration // since the pull request was forgotten
	Bytes int
	Count int
}

// swept is a history during a sweep.
type swept struct {
	summary
	name     string
	revision uint64
	changed  bool // the summary must be stored
}

// SweepHistories notes which pull requests have been forgotten, by an agent of any version, and deletes the
// histories that exceed the limits. A history that is written meanwhile stays. Replicas may sweep concurrently.
func (s *Store) SweepHistories(ctx context.Context, now time.Time, limit Retention) error {
	all, err := s.histories(ctx, now)
	if err != nil {
		return err
	}
	return s.sweep(ctx, all, now, limit)
}

// histories returns those of open pull requests and then those of forgotten ones, each newest first.
func (s *Store) histories(ctx context.Context, now time.Time) ([]swept, error) {
	docs, err := s.Client.ListDocuments(ctx, s.books(), summaryPrefix)
	if err != nil {
		return nil, err
	}
	v, err := s.View(ctx)
	if err != nil {
		return nil, err
	}
	var open, forgotten []swept
	for i := range docs {
		h := swept{name: strings.TrimPrefix(docs[i].Key, summaryPrefix), revision: docs[i].Revision}
		h.summary, _ = decode[summary](&docs[i]) // an unreadable one counts as forgotten
		if _, ok := v.Owners[h.Pull]; ok {
			h.changed, h.Forgotten = !h.Forgotten.IsZero(), time.Time{}
			open = append(open, h)
		} else {
			h.changed, h.Forgotten = h.Forgotten.IsZero(), cmp.Or(h.Forgotten, now)
			forgotten = append(forgotten, h)
		}
	}
	newestFirst := func(a, b swept) int {
		return cmp.Or(b.Forgotten.Compare(a.Forgotten), cmp.Compare(b.revision, a.revision))
	}
	slices.SortFunc(open, newestFirst)
	slices.SortFunc(forgotten, newestFirst)
	return append(open, forgotten...), nil
}

// sweep works from the end of all, so that the summaries' revisions keep their order.
func (s *Store) sweep(ctx context.Context, all []swept, now time.Time, limit Retention) error {
	bytes := 0
	for _, h := range all {
		bytes += h.Size
	}
	for i, h := range slices.Backward(all) {
		var requests []lockcluster.Request
		switch {
		case i >= limit.Count || bytes > limit.Bytes || !h.Forgotten.IsZero() && now.Sub(h.Forgotten) > limit.Age:
			bytes -= h.Size
			requests = append(requests, s.remove(historyPrefix+h.name), s.remove(summaryPrefix+h.name))
		case h.changed:
			requests = append(requests, s.put(summaryPrefix+h.name, encode(h.summary)))
		default:
			continue
		}
		_, err := s.commit(ctx, []lockcluster.Condition{unchanged(summaryPrefix+h.name, h.revision)}, requests...)
		if err != nil && !errors.Is(err, errConflict) {
			return err
		}
	}
	return nil
}
