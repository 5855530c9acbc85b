//go:build unix

package userfile

import (
	"io/fs"
	"os"
	"syscall"
)

// owned reports whether the user of this process owns the file.
func owned(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return !ok || int(stat.Uid) == os.Geteuid()
}
