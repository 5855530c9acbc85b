package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/resp"
)

// A node that was lost just now is missed, however long nobody had a reason to ask it
// anything; one that has been away for longer than clients repeat a DEL is not.
func TestLostNodeIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lost atomic.Bool
		answer := func() error {
			if lost.Load() {
				return errors.New("it does not answer")
			}
			return nil
		}
		o := &otherNodes{
			addresses: func() []string { return []string{"n2"} }, since: time.Now(), heard: map[string]time.Time{},
			status: func(context.Context, string) error { return answer() },
			reading: func(context.Context, string, string, string, string) (compat.Reading, error) {
				return compat.Reading{}, answer()
			},
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go o.hear(ctx)
		all := func() bool {
			_, all := o.readings(ctx, "client", "default", "pr/a")
			return all
		}
		time.Sleep(10*time.Minute - time.Millisecond)
		lost.Store(true)
		if all() {
			t.Error("nobody misses a node that was there a moment ago")
		}
		time.Sleep(resp.RepeatedWithin)
		if all() {
			t.Errorf("nobody misses it after %s", resp.RepeatedWithin)
		}
		time.Sleep(time.Minute)
		if !all() {
			t.Error("it is still missed after a minute")
		}
	})
}
