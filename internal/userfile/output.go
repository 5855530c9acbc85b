package userfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Stream is the file name that stands for standard input or output.
const Stream = "-"

// RejectStream returns an error if path is [Stream]. It is for output that needs a real path.
func RejectStream(path string) error {
	if path == Stream {
		return errors.New(`this cannot be written to standard output: give a path (./- for one named "-")`)
	}
	return nil
}

// Target checks that a new file can be renamed to path, and returns the entry that is there now, if any. An entry
// other than a regular file comes with an error: a rename would destroy a pipe, device or link, not write to it.
func Target(path string) (fs.FileInfo, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		dir := filepath.Dir(path)
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("there is no directory %s: make it, or give another name", dir)
		}
		return nil, nil
	case err != nil:
		return nil, err
	case info.IsDir():
		return info, Directory(path)
	case !info.Mode().IsRegular():
		return info, fmt.Errorf("%s is not a regular file: pipes, devices and symbolic links are never replaced: give another name", path)
	}
	return info, nil
}
