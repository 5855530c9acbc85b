package userfile

import (
	"fmt"
	"io/fs"
	"os"
)

// Exposed returns a warning if the mode of a secret file gives too much access, else an empty text.
func Exposed(path string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return exposure(path, info.Mode().Perm(), owned(info))
}

// exposure accepts read access for the group where it is deliberate: in mode 0440, as Kubernetes mounts
// secrets, and for a file of another owner, which this process could not read after chmod 600.
func exposure(path string, mode fs.FileMode, owned bool) string {
	switch {
	case mode&0o077 == 0, mode == 0o440, !owned && mode&0o027 == 0:
		return ""
	case owned:
		return fmt.Sprintf("others may read %s, which is secret: chmod 600 %[1]s", path)
	}
	return fmt.Sprintf("others may read %s, which is secret: give it mode 0440 and a group of this process (in Kubernetes: defaultMode and fsGroup)", path)
}

// ReadsOnce reports whether path is a pipe or device, whose content is gone after one read.
func ReadsOnce(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}
