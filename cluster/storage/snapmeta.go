package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"
)

// Raft's checksum covers a snapshot's state, but not its meta file. With another index a
// node would skip entries, and with other members count another majority.
const (
	snapMetaFile = "meta.json"
	snapSumFile  = "meta.crc"
	// damagedSuffix hides a meta file from raft, and with it the snapshot.
	damagedSuffix = ".damaged"
)

// metaSum returns the content of [snapSumFile].
func metaSum(m *raft.SnapshotMeta) string {
	sum := crc32.NewIEEE()
	fmt.Fprintf(sum, "%d %q %d %d %d %d", m.Version, m.ID, m.Index, m.Term, m.ConfigurationIndex, m.Size)
	for _, s := range m.Configuration.Servers {
		fmt.Fprintf(sum, " %d %q %q", s.Suffrage, s.ID, s.Address)
	}
	return fmt.Sprintf("%08x\n", sum.Sum32())
}

// writeMetaSum writes the checksum of m into the directory of an unfinished snapshot.
func writeMetaSum(dir string, m *raft.SnapshotMeta) error {
	f, err := os.OpenFile(filepath.Join(dir, snapSumFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(metaSum(m))
	return errors.Join(err, f.Sync(), f.Close())
}

// readMeta reads the description of the snapshot in dir. The error is [errDamaged] if it is not
// the one that was written. Older versions wrote no checksum: then only the name of dir tells.
func readMeta(dir string) (*raft.SnapshotMeta, error) {
	b, err := os.ReadFile(filepath.Join(dir, snapMetaFile))
	if err != nil {
		return nil, err
	}
	m := &raft.SnapshotMeta{}
	if err := json.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", snapMetaFile, errDamaged, err)
	}
	if m.ID != filepath.Base(dir) || !strings.HasPrefix(m.ID, fmt.Sprintf("%d-%d-", m.Term, m.Index)) {
		return nil, fmt.Errorf("%s: %w: it does not match the name of its directory", snapMetaFile, errDamaged)
	}
	switch sum, err := os.ReadFile(filepath.Join(dir, snapSumFile)); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case string(sum) != metaSum(m):
		return nil, fmt.Errorf("%s: %w: it does not match %s", snapMetaFile, errDamaged, snapSumFile)
	}
	return m, nil
}
