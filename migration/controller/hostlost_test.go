package controller

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// If the node that has the legacy system's file is lost for good, a copy of the file on
// another node takes its place, by a person's word. The old file does not count any more
// when its node comes back after all.
func TestCopyOnAnotherNodeReplacesALostFile(t *testing.T) {
	s := newSite(t, nil)
	s.begin(lockcluster.ModeLegacy)
	s.hold(lockcluster.ModeLegacy)
	s.lead("n3")
	_ = s.ctl("n1").Close()
	s.Down("n1")
	content, err := os.ReadFile(s.file)
	copied := filepath.Join(t.TempDir(), "copy.db")
	if err == nil {
		err = os.WriteFile(copied, content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.switchTo(lockcluster.SystemEnhanced); !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "start that with --legacy-boltdb") {
		t.Errorf("a switch without the file: %v", err)
	}
	s.restart("n2", func(cfg *Config) { cfg.Attached = s.bolt(copied) })
	s.must("the copy is accepted", func(*Controller) error {
		res, err := s.accept(lockcluster.ModeLegacy, word("legacy", true))
		if err == nil && !strings.Contains(strings.Join(res.Notes, "\n"), "node n1 cannot be reached, and the file of node n2 takes the place of its") {
			t.Errorf("the notes: %q", res.Notes)
		}
		return err
	})
	s.stillHeld()
	s.want("n3", release("acme/app", 7), lockcluster.StatusReleased)
	s.Up("n1")
	s.start("n1")
	s.lead("n1")
	s.want("n1", acquire("acme/app", 8), lockcluster.StatusGranted)
}

// An old copy of the lost file, which is to be written anew, does not count when the call that accepts it ends in the
// middle.
func TestOldCopyDoesNotCountBeforeItIsWrittenAnew(t *testing.T) {
	for _, mode := range withMirror {
		t.Run(mode.String(), func(t *testing.T) {
			var stop atomic.Pointer[context.CancelFunc]
			var ended atomic.Bool
			step := func(name string) {
				if cancel := stop.Load(); cancel != nil && name == "accept" {
					ended.Store(true)
					(*cancel)()
				}
			}
			s := newSite(t, map[string]func(*Config){"n3": func(cfg *Config) { cfg.step = step }})
			s.begin(mode)
			content, err := os.ReadFile(s.file)
			copied := filepath.Join(t.TempDir(), "copy.db")
			if err == nil {
				err = os.WriteFile(copied, content, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			s.hold(mode)
			s.lead("n3")
			s.Eventually("the cluster has the lock, too", func() bool {
				view, _ := s.Node("n3").StaleView()
				return state.GetLock(view, lockcluster.DefaultNamespace, acquire("acme/app", 7).Key.Text()) != nil
			})
			_ = s.ctl("n1").Close()
			s.Down("n1")
			s.restart("n2", func(cfg *Config) { cfg.Attached = s.bolt(copied) })
			// A request whose context has ended may still be applied. The call's claim would complete the acceptance.
			s.setHooks(func(_ string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
				if _, claims := req.(lockcluster.SetConfig); claims && ended.Load() {
					return lockcluster.Result{}, context.Canceled
				}
				return next()
			}, nil, nil)
			s.Eventually("the call ends in the middle", func() bool {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if now := s.Leader(); now != "n3" { // which has the step
					short, done := context.WithTimeout(ctx, 5*time.Second)
					defer done()
					_ = s.Node(now).TransferLeader(short, "n3") // seen in the next round
					return false
				}
				stop.Store(&cancel)
				defer stop.Store(nil)
				defer ended.Store(false)
				_, err := s.ctl("n3").SetMode(ctx, lockcluster.ModeRequest{Mode: mode.String(), Authority: "enhanced", Force: true})
				return err != nil && ctx.Err() != nil
			})
			refusal := ""
			s.Eventually("the copy is accepted", func() bool {
				_, err := s.accept(mode, word("enhanced", true))
				if err != nil && err.Error() != refusal {
					refusal = err.Error()
					t.Log(refusal)
				}
				return err == nil
			})
			s.stillHeld()
		})
	}
}
