package cli

import (
	"slices"
	"syscall"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

// relay passes a signal on to each process group of a command once: at a second signal, Terraform exits without
// writing its state.
type relay struct {
	tree    *proctree.Tree
	signal  syscall.Signal
	reached []int // process groups
}

func (r *relay) toGroup(group int) {
	if !slices.Contains(r.reached, group) {
		r.reached = append(r.reached, group)
		r.tree.SignalGroup(group, r.signal)
		r.tree.SignalGroup(group, syscall.SIGCONT) // a stopped process handles no signal
	}
}

// toOrphans signals the groups that have no parent left to do it. A group's leader that handles the signal, such as
// timeout, passes it on itself.
func (r *relay) toOrphans() {
	r.toGroup(r.tree.Command().PID)
	orphans := r.tree.Roots()
	for _, o := range orphans {
		if o.PID == o.Group && o.Catches(r.signal) && !slices.Contains(r.reached, o.Group) {
			r.reached = append(r.reached, o.Group)
			o.Signal(r.signal)
			r.tree.SignalGroup(o.Group, syscall.SIGCONT)
		}
	}
	for _, o := range orphans {
		r.toGroup(o.Group)
	}
}
