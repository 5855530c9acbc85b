// Package diskspace says how much room a disk has left.
package diskspace

import (
	"cmp"
	"errors"
	"os"
	"syscall"
)

// Free returns how many bytes this user can still write to the file system of dir.
func Free(dir string) (uint64, error) {
	v, err := Measure(dir)
	return v.Bytes.Free, err
}

// Measure returns the capacity of the file system of dir.
func Measure(dir string) (Volume, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return Volume{}, os.NewSyscallError("statfs", err)
	}
	block := uint64(cmp.Or(s.Frsize, s.Bsize)) // Bsize is the preferred size of a transfer, which can be larger
	return Volume{Bytes: Amount{s.Blocks * block, s.Bavail * block}, Inodes: Amount{s.Files, s.Ffree}}, nil
}

// Allocate reserves space in the file system for the first size bytes of f. The
// size of f stays as it is. Where that is not possible it does nothing.
func Allocate(f *os.File, size int64) error {
	const keepSize = 1 // FALLOC_FL_KEEP_SIZE
	c, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	if err := c.Control(func(fd uintptr) {
		for {
			if failed = syscall.Fallocate(int(fd), keepSize, 0, size); !errors.Is(failed, syscall.EINTR) { // a file descriptor is an int
				return
			}
		}
	}); err != nil {
		return err
	}
	if errors.Is(failed, syscall.EOPNOTSUPP) || errors.Is(failed, syscall.ENOSYS) {
		return nil
	}
	return os.NewSyscallError("fallocate", failed)
}
