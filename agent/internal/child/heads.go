package child

import (
	"bufio"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"strings"
)

var (
	objectID = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)
	// mergeCommit matches the start of a commit object with two parents, and captures the second.
	mergeCommit = regexp.MustCompile(`^commit \d+\x00tree \w+\nparent \w+\nparent (\w+)\nauthor `)
)

// Heads returns the pull request's head commit in each of its clones, in the order of their workspaces.
func (d *Disk) Heads(repo string, number int) ([]string, error) {
	p := Pull{Repo: repo, Number: number}
	trees := d.repos.Trees()
	names, err := trees.Entries(trees[0], p)
	if err != nil {
		return nil, err
	}
	var heads []string
	for _, name := range names {
		clone := p.Dir() + "/" + name
		if !trees.IsClone(clone) {
			continue
		}
		git, err := fs.Sub(trees[0].FS(), clone+"/.git")
		if err != nil {
			return nil, err
		}
		head, err := readHead(git)
		if err == nil && d.merge {
			head, err = secondParent(git, head)
		}
		if err != nil {
			return nil, fmt.Errorf("read the head commit of %s: %w", clone, err)
		}
		heads = append(heads, head)
	}
	return heads, nil
}

func readHead(git fs.FS) (string, error) {
	head, err := readLine(git, "HEAD", "")
	if ref, ok := strings.CutPrefix(head, "ref: "); ok {
		if head, err = readLine(git, ref, ""); errors.Is(err, fs.ErrNotExist) {
			head, err = readLine(git, "packed-refs", " "+ref)
		}
	}
	if err == nil && !objectID.MatchString(head) {
		err = errors.New("HEAD names no commit")
	}
	return head, err
}

// readLine returns the first line of a file that has a suffix, without the suffix.
func readLine(git fs.FS, name, suffix string) (string, error) {
	f, err := git.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if line, ok := strings.CutSuffix(lines.Text(), suffix); ok {
			return line, nil
		}
	}
	return "", lines.Err()
}

// secondParent reads the merge commit that Atlantis made in the clone. It is a loose object unless
// git has repacked the clone since; then this fails.
func secondParent(git fs.FS, commit string) (string, error) {
	f, err := git.Open("objects/" + commit[:2] + "/" + commit[2:])
	if err != nil {
		return "", err
	}
	defer f.Close()
	object, err := zlib.NewReader(f)
	if err != nil {
		return "", err
	}
	start, err := io.ReadAll(io.LimitReader(object, 512))
	if err != nil {
		return "", err
	}
	match := mergeCommit.FindSubmatch(start)
	if match == nil {
		return "", errors.New("HEAD is not a merge commit")
	}
	return string(match[1]), nil
}
