package wire

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"
)

// The limit that a node reads is never later than the caller's. A near one is exact, and distant
// ones that are close together are the same.
func TestLimitIsOnlyRoundedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewClock()
		for asked, want := range map[time.Duration]time.Duration{
			time.Millisecond:         time.Millisecond,
			TransitMax/2 - 1:         TransitMax/2 - 1,
			20*latestStep + 1:        20 * latestStep,
			21*latestStep - 1:        20 * latestStep,
			time.Hour + latestStep/2: time.Hour,
		} {
			sent, _ := metadata.FromOutgoingContext(c.Limit(t.Context(), time.Now().Add(asked)))
			if got := time.Until(c.Latest(metadata.NewIncomingContext(t.Context(), sent))); got != want {
				t.Errorf("a limit in %v arrives as one in %v, want %v", asked, got, want)
			}
		}
	})
}
