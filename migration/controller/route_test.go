package controller

import (
	"errors"
	"testing"

	"github.com/lockcluster/lockcluster"
)

// Route follows the mode, and keeps a held lock with its system until it is released.
func TestRoute(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	want := func(req lockcluster.Acquire, want lockcluster.System) {
		t.Helper()
		s.Eventually("routed to "+want.String(), func() bool {
			got, err := s.ctl("n2").Route(t.Context(), req)
			return err == nil && got == want
		})
	}
	s.want("n1", acquire("acme/held", 1), lockcluster.StatusGranted)
	want(acquire("acme/free", 2), lockcluster.SystemLegacy)

	all := uint32(100)
	s.mustMode(lockcluster.ModeGradual, func(r *lockcluster.ModeRequest) { r.Percentage = &all })
	want(acquire("acme/free", 2), lockcluster.SystemEnhanced)
	want(acquire("acme/held", 2), lockcluster.SystemLegacy)
	s.want("n1", release("acme/held", 1), lockcluster.StatusReleased)
	want(acquire("acme/held", 2), lockcluster.SystemEnhanced)

	if _, err := s.ctl("n2").Route(t.Context(), lockcluster.Acquire{}); !errors.Is(err, lockcluster.ErrInvalid) {
		t.Errorf("an empty request: %v", err)
	}
}
