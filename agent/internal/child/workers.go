package child

import (
	"path/filepath"
	"strings"
)

// Worker is a child process that Atlantis has started in a clone and waits for. A daemon is none: it becomes the
// agent's child.
type Worker struct {
	pid int
	dir string // below DATA/repos
}

// In reports whether the process was started in a pull request's directory.
func (w Worker) In(p Pull) bool { return strings.HasPrefix(w.dir, p.Dir()+"/") }

// Visible reports whether [Process.Workers] can find any. That needs procfs, and access to Atlantis's entry in it.
func (p *Process) Visible() bool { return p.listener.Load() != nil }

// clonePrefixes returns what the paths of clones begin with: as Atlantis spells it, and as the kernel does.
func clonePrefixes(dataDir string) []string {
	dir := filepath.Join(dataDir, "repos")
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return []string{dir + "/", resolved + "/"}
	}
	return []string{dir + "/"}
}
