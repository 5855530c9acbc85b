package harness

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"syscall"
	"text/tabwriter"

	"github.com/lockcluster/lockcluster/bench/internal/system"
)

// Footprint is what all nodes of a deployment occupy right after the listed locks were stored.
type Footprint struct {
	Deployment string `json:"deployment"`
	DiskBytes  int64  `json:"disk_bytes"`
	// ResidentBytes is absent for a deployment inside the benchmark's own process.
	ResidentBytes uint64 `json:"resident_bytes,omitempty"`
}

func footprintOf(d system.Deployment, dir string) (Footprint, error) {
	f := Footprint{Deployment: d.Name()}
	for _, p := range d.Processes() {
		resident, err := p.ResidentBytes()
		if err != nil {
			return f, err
		}
		f.ResidentBytes += resident
	}
	var err error
	f.DiskBytes, err = diskBytes(dir)
	return f, err
}

// diskBytes sums the blocks allocated below dir, except for built programs and their output.
func diskBytes(dir string) (total int64, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if errors.Is(err, fs.ErrNotExist) && path != dir { // a running server has removed it
			return nil
		}
		if err != nil {
			return fmt.Errorf("measure the disk usage: %w", err)
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && info.Mode()&0o111 == 0 && filepath.Ext(path) != ".log" {
			total += stat.Blocks * 512
		}
		return nil
	})
	return total, err
}

func (r *Result) writeFootprints(w io.Writer) error {
	if len(r.Footprints) == 0 {
		return nil
	}
	fmt.Fprintf(w, "\n== footprint with %d locks of %d bytes, all nodes together\n", ListSize, system.ValueSize)
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(tw, "deployment\tdisk MiB\tresident MiB\t\n")
	for _, f := range r.Footprints {
		resident := "unavailable"
		if f.ResidentBytes > 0 {
			resident = fmt.Sprintf("%.1f", float64(f.ResidentBytes)/(1<<20))
		}
		fmt.Fprintf(tw, "%s\t%.1f\t%s\t\n", f.Deployment, float64(f.DiskBytes)/(1<<20), resident)
	}
	return tw.Flush()
}
