// Package space decides whether a replica's volumes have room for plans, and how much of it copies may take.
package space

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lockcluster/lockcluster/internal/diskspace"
)

// Shortage is how little room a replica has. The numbers are stored in its record.
type Shortage int

// The shortages, in rising order.
const (
	None Shortage = iota
	Low           // a clone or a provider may not fit
	Full          // any command may fail
)

// A volume is low with less than its headroom, which is a tenth of it up to these limits.
const (
	headroomBytesMax  = 1 << 30
	headroomInodesMax = 1 << 14
	// fullDivisor gives the part of the headroom below which it is full. Git and Terraform delete what they could not
	// complete, so a full volume is seldom at 0.
	fullDivisor = 16
)

func headroom(a diskspace.Amount, limit uint64) uint64 { return min(a.Total/10, limit) }

func shortageOf(a diskspace.Amount, limit uint64) Shortage {
	switch needed := headroom(a, limit); {
	case a.Free < needed/fullDivisor:
		return Full
	case a.Free < needed:
		return Low
	}
	return None
}

// Check returns the worst shortage of some directories, and its cause. It writes a file in each.
func Check(dirs ...string) (worst Shortage, cause string) {
	for _, dir := range dirs {
		if err := probe(dir); err != nil {
			return Full, err.Error()
		}
		v, _ := diskspace.Measure(dir) // an unknown capacity is no shortage
		if s := shortageOf(v.Bytes, headroomBytesMax); s > worst {
			worst, cause = s, fmt.Sprintf("%s has %d MiB left", dir, v.Bytes.Free>>20)
		}
		if s := shortageOf(v.Inodes, headroomInodesMax); s > worst {
			worst, cause = s, fmt.Sprintf("%s has %d inodes left", dir, v.Inodes.Free)
		}
	}
	return worst, cause
}

// probe finds what the free space does not show: a quota, or a read-only or failing volume. It ignores errors that
// are not the volume's, such as too many open files.
func probe(dir string) error {
	name := filepath.Join(dir, ".lockcluster-probe")
	err := os.WriteFile(name, []byte{0}, 0o600)
	_ = os.Remove(name) // otherwise the next probe overwrites it
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO:
		return fmt.Errorf("write to %s: %w", dir, errno)
	}
	return nil
}

type moveKey struct{}

// ForMove marks the copies made under ctx as needed now, not as a precaution: without them, reviewed plans are lost.
func ForMove(ctx context.Context) context.Context {
	return context.WithValue(ctx, moveKey{}, moveKey{})
}

// IsMove reports whether ctx derives from [ForMove].
func IsMove(ctx context.Context) bool { return ctx.Value(moveKey{}) != nil }

// AdmitCopy returns an error unless the copies in dir, which take used bytes, may grow by more. They get at most half
// of the volume and leave twice its headroom, so that storing one never causes a shortage. A move may make it [Low].
func AdmitCopy(ctx context.Context, dir string, used, more uint64) error {
	v, _ := diskspace.Measure(dir) // an unknown capacity is no limit
	reserve := 2 * headroom(v.Bytes, headroomBytesMax)
	if IsMove(ctx) {
		reserve /= fullDivisor
	}
	switch {
	case v.Bytes.Total == 0:
	case used+more > v.Bytes.Total/2:
		return fmt.Errorf("copies would take more than half of the %d MiB volume of %s: enlarge it", v.Bytes.Total>>20, dir)
	case v.Bytes.Free < reserve+more:
		return fmt.Errorf("less than %d MiB would be left for plans on the volume of %s: free space there, or enlarge it", reserve>>20, dir)
	}
	return nil
}
