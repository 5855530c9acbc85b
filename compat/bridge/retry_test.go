package bridge

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetry(t *testing.T) {
	for _, c := range []struct {
		name, on, retries, timeout string
		deadline                   time.Duration
		freeAt, attempts           int
		took                       time.Duration // less up to 10 % of jitter
	}{
		{"off", "false", "3", "30s", time.Hour, 0, 0, 0},
		{"no retries", "true", "0", "30s", time.Hour, 0, 0, 0},
		{"all retries", "true", "3", "30s", time.Hour, 0, 3, 7 * time.Second},
		{"released", "true", "3", "30s", time.Hour, 2, 2, 3 * time.Second},
		{"timeout", "true", "1000", "2s", time.Hour, 0, 2, 2 * time.Second},
		{"deadline", "true", "1000", "30s", 3 * time.Second, 0, 2, 2 * time.Second},
		{"longest pause", "true", "7", "1h", time.Hour, 0, 7, 91 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := Decode(map[string]string{nameRetryHeld: c.on, nameRetries: c.retries, nameTimeout: c.timeout})
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			start, attempts := time.Now(), 0
			o.Retry(ctx, func() bool {
				attempts++
				return attempts != c.freeAt
			})
			if took := time.Since(start); attempts != c.attempts || took > c.took || took < c.took*9/10 {
				t.Errorf("%s: %d attempts in %s, want %d in %s", c.name, attempts, took, c.attempts, c.took)
			}
		})
	}
}
