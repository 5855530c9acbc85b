package vcs

import (
	"errors"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// Gitea names itself as it was called, so only a webhook shows that its public name is the same server.
func TestNoticeReachesAForgeThatRepeatsItsInternalName(t *testing.T) {
	r := newRig(t, forge.Gitea, respond(200, `{"state":"open","base":{"repo":{"clone_url":"https://127.0.0.1/acme/infra.git"}}}`))
	for kind, want := range map[forge.Kind]error{forge.Gitea: nil, "": ErrOtherHost} {
		if err := r.Comment(t.Context(), Pull{kind, "public.test", pull.Repo, 7}, "text"); !errors.Is(err, want) {
			t.Errorf("with webhooks from %q: got %v, want %v", kind, err, want)
		}
	}
}
