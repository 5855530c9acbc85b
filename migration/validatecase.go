package migration

import (
	"maps"
	"slices"
	"strings"
)

// repoSpellings maps a repository's name in lower case to its spellings, and those to their locks.
type repoSpellings map[string]map[string][]SourceRef

func (s repoSpellings) add(repo string, lock SourceRef) {
	folded := strings.ToLower(repo)
	if s[folded] == nil {
		s[folded] = map[string][]SourceRef{}
	}
	s[folded][repo] = append(s[folded][repo], lock)
}

// checkCase warns of the locks of repositories whose names differ only in case. GitHub and GitLab
// treat such names as one repository, while lock keys are compared byte by byte.
func (v *validator) checkCase() {
	for _, spellings := range v.repos {
		if len(spellings) == 1 {
			continue
		}
		text := "the repositories " + strings.Join(slices.Sorted(maps.Keys(spellings)), ", ") + " differ only in case: their locks do not exclude each other"
		for _, locks := range spellings {
			for _, lock := range locks {
				v.find(lock, Finding{SeverityWarning, FindRepoCase, text, "if they are one repository, free the locks under the outdated spelling", false})
			}
		}
	}
}
