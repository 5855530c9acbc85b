package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// backupLayout names the backups of "snapshot save --keep". They sort by age.
const backupLayout = "locks-20060102T150405Z.snap"

// abandonedAfter is the age at which a partial backup is taken to be left by a killed job.
const abandonedAfter = 24 * time.Hour

// saveAndPrune adds a backup to dir, then deletes the oldest until keep are left.
func saveAndPrune(ctx context.Context, c *connection, dir string, keep int) (backupView, error) {
	// Free space first, or a full volume never recovers. A failure must not prevent the backup: it is reported below.
	_ = pruneBackups(dir, "", keep)
	name := time.Now().UTC().Format(backupLayout)
	b, err := save(ctx, c, filepath.Join(dir, name), false)
	if err != nil {
		return b, err
	}
	if err := pruneBackups(dir, name, keep-1); err != nil {
		return b, fmt.Errorf("saved %s, but could not delete old backups: %w", b.File, err)
	}
	return b, nil
}

// pruneBackups deletes abandoned partial backups, and all backups but latest and the newest keep others. It never
// deletes latest, even if the clock has gone back, or a file of another name.
func pruneBackups(dir, latest string, keep int) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var others, parts []string
	for _, e := range entries {
		if _, err := time.Parse(backupLayout, e.Name()); err == nil && e.Type().IsRegular() && e.Name() != latest {
			others = append(others, e.Name())
		} else if abandoned(e) {
			parts = append(parts, e.Name())
		}
	}
	for _, name := range append(parts, others[:max(0, len(others)-keep)]...) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// abandoned reports whether e is an old temporary file of save.
func abandoned(e os.DirEntry) bool {
	name, _, partial := strings.Cut(e.Name(), ".part-")
	if _, err := time.Parse("."+backupLayout, name); err != nil || !partial || !e.Type().IsRegular() {
		return false
	}
	info, err := e.Info()
	return err == nil && time.Since(info.ModTime()) > abandonedAfter
}
