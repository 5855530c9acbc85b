// Package reload follows files with credentials that are replaced while a process runs.
package reload

import (
	"bytes"
	"encoding/pem"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/lockcluster/lockcluster/internal/userfile"
)

// Files is a value that is parsed from small text files. It is safe for concurrent use.
type Files[T any] struct {
	Paths []string
	// Parse gets the content of each path. Its error must not quote them.
	Parse func(texts [][]byte) (T, error)
	Log   *slog.Logger // nil: none

	mu      sync.Mutex // guards what follows
	value   T
	texts   [][]byte // of value; nil before the first success
	problem string   // was logged
}

// Get reads the files, and parses them if their content has changed: a replacement may have any time stamp.
// While they are unusable it returns the last good value, so it fails only if there has been none.
func (f *Files[T]) Get() (T, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.load()
	switch {
	case err == nil:
		f.problem = ""
	case f.texts == nil:
		return f.value, err
	case err.Error() != f.problem && f.Log != nil:
		f.problem = err.Error()
		f.Log.Warn("cannot reload: the previous content stays in use", "files", f.Paths, "error", err)
	}
	return f.value, nil
}

// Current is [Files.Get] after its first success.
func (f *Files[T]) Current() T {
	value, _ := f.Get()
	return value
}

func (f *Files[T]) load() (err error) {
	again := f.texts != nil
	texts := make([][]byte, len(f.Paths))
	for i, path := range f.Paths {
		if again && userfile.ReadsOnce(path) { // opening a named pipe again would block
			texts[i] = f.texts[i]
			continue
		}
		if texts[i], err = userfile.ReadText(path); err != nil {
			return err
		}
	}
	if slices.EqualFunc(texts, f.texts, bytes.Equal) {
		return nil
	}
	if again && slices.ContainsFunc(texts, endsInBlock) {
		return errors.New("the last PEM block is incomplete")
	}
	value, err := f.Parse(texts)
	if err != nil {
		return err
	}
	f.value, f.texts = value, texts
	if again && f.Log != nil {
		f.Log.Info("reloaded", "files", f.Paths)
	}
	return nil
}

// endsInBlock detects a half-written chain or bundle, which parsers accept without its last certificate.
func endsInBlock(text []byte) bool {
	last := bytes.LastIndex(text, []byte("\n-----BEGIN"))
	block, _ := pem.Decode(text[last+1:])
	return last >= 0 && block == nil
}
