package front

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/refusal"
)

var errUnread = errors.New("the lock was kept: it is not the one that this replica is unlocking")

// projectLock is the lock with a key text.
type projectLock struct {
	*Front
	text string
}

func (k projectLock) key() string { return compat.LockKeyPrefix + k.text }

func (k projectLock) read(ctx context.Context) (*lockcluster.Lock, error) {
	if err := k.backlog.await(ctx, k.key()); err != nil {
		return nil, err
	}
	l, _, err := k.Store.Client.GetLock(ctx, k.Store.Namespace, k.text)
	if err != nil || l == nil || l.Key.Text() != k.text { // the cluster also matches keys in their old form
		return nil, err
	}
	return l, nil
}

func (k projectLock) get(ctx context.Context) (reply, error) {
	began := time.Now()
	l, err := k.read(ctx)
	if l == nil {
		return replyNull, err
	}
	id, _ := ledger.PullOfLock(l.Owner, l.Value)
	p, err := k.pull(id)
	if err == nil {
		p.Seen().add(l.Key)
	}
	// Atlantis deletes a lock without checking that it still belongs to the pull request that it is unlocking.
	if l.Owner.ID == "" && err == nil && p.Unlocking() {
		k.readings.note(k.key(), l.Token, p, began)
	} else if k.Owners != nil && k.Owners.Queueing(ctx) {
		return replyNull, nil // a GET does not say who wants the lock; the SET that follows does, and is refused
	}
	if text, ok := refusal.OfGet(l); ok {
		return nil, refused(text)
	}
	return bulk(compat.ShownValue(l)), nil
}

func (k projectLock) set(ctx context.Context, value []byte) error {
	req, err := compat.AcquireFromValue(k.Store.Namespace, value)
	if err != nil {
		return fmt.Errorf("the value is not an Atlantis lock: %w", err)
	}
	if req.Key.Text() != k.text {
		return fmt.Errorf("the key names another lock than the value, which is for %q", req.Key.Text())
	}
	id, _ := ledger.PullOfLock(req.Owner, req.Value)
	p, err := k.pull(id)
	if err != nil {
		return err
	}
	req.Value = withStoredHost(req.Value, p, id)
	defer p.Writing()()
	p.Seen().add(req.Key)
	if err := k.backlog.await(ctx, k.key()); err != nil {
		return err
	}
	res, err := k.Store.Write(ctx, p.Fence(), req)
	if err == nil && res.Status == lockcluster.StatusHeld && res.Lock != nil {
		if outcome, granted := p.Wait(ctx, req); granted {
			res.Status = lockcluster.StatusGranted
		} else if outcome != "" {
			return refused(refusal.Held(res.Lock) + ". " + outcome)
		}
	}
	if err == nil && res.Status.Done() {
		k.pulls.setKept(storedID(p, id), k.text, lockcluster.Token{})
	}
	return setError(&res, err)
}

// setError returns the outcome of taking a lock.
func setError(res *lockcluster.Result, err error) error {
	switch {
	case err != nil || res.Status.Done():
		return err
	case res.Status == lockcluster.StatusHeld && res.Lock != nil:
		return refused(refusal.Held(res.Lock))
	case res.Status == lockcluster.StatusHeld && res.CommandLock != nil:
		return refused(refusal.CommandHeld(res.CommandLock))
	}
	return refused("LOCKED " + res.Status.String() + ": " + res.Text)
}

func (k projectLock) del(ctx context.Context) (reply, error) {
	return k.release(ctx, k.key(), func(token lockcluster.Token) lockcluster.Request {
		return lockcluster.Release{Namespace: k.Store.Namespace, Text: k.text, Guard: lockcluster.Guard{Token: token}}
	})
}

// release ends the grant that was last read under a key.
func (f *Front) release(ctx context.Context, key string, request func(lockcluster.Token) lockcluster.Request) (reply, error) {
	read, ok := f.readings.find(key)
	if !ok {
		f.Log.Warn("refused a DEL of a lock that no command on this replica is unlocking", "key", key)
		return nil, errUnread
	}
	return count(1), f.backlog.run(ctx, key, read.pull, func(ctx context.Context, _ bool) error {
		_, err := f.Store.Write(ctx, read.pull.Fence(), request(read.token))
		return err
	})
}

// releaseIfOwned implements the script by which a plan releases a lock of its own pull request.
func (f *Front) releaseIfOwned(ctx context.Context, script []byte, key, pull string) (reply, error) {
	sum := sha1.Sum(script) // Redis names scripts by SHA-1
	number, err := strconv.Atoi(pull)
	text, isLock := strings.CutPrefix(key, compat.LockKeyPrefix)
	if err != nil || !isLock || hex.EncodeToString(sum[:]) != compat.UnlockScriptSHA {
		return nil, errUnsupported
	}
	k := projectLock{f, compat.CanonicalText(text)}
	l, err := k.read(ctx)
	if l == nil || l.Owner.ID != "" || l.Owner.Pull != number {
		return replyNull, err
	}
	id, isPull := ledger.PullOfLock(l.Owner, l.Value)
	p, err := f.pull(id)
	if err != nil {
		return nil, err
	}
	return bulk(compat.ShownValue(l)), f.backlog.run(ctx, k.key(), p, func(ctx context.Context, late bool) error {
		req := lockcluster.Release{Namespace: f.Store.Namespace, Text: k.text, Guard: lockcluster.Guard{Token: l.Token}}
		if isPull && !late { // after an error Atlantis does not take the lock again
			req.Keep = compat.ReplanKeep
			f.pulls.setKept(storedID(p, id), k.text, l.Token)
		}
		_, err := f.Store.Write(ctx, p.Fence(), req)
		return err
	})
}

// commandLock is the global lock of a command. It belongs to no pull request.
type commandLock struct {
	*Front
	name string
}

func (k commandLock) key() string { return compat.CommandLockKey(k.name) }

func (k commandLock) get(ctx context.Context) (reply, error) {
	began := time.Now()
	if err := k.backlog.await(ctx, k.key()); err != nil {
		return nil, err
	}
	l, _, err := k.Store.Client.GetCommandLock(ctx, k.Store.Namespace, k.name)
	if err != nil || l == nil {
		return replyNull, err
	}
	k.readings.note(k.key(), l.Token, unowned{}, began)
	return bulk(l.Value), nil
}

func (k commandLock) set(ctx context.Context, value []byte) error {
	record, err := compat.ParseCommandLock(value)
	if err != nil || record.Command.String() != k.name {
		return fmt.Errorf("the value is not Atlantis's lock of the command %q", k.name)
	}
	res, err := k.Store.Write(ctx, ledger.Fence{}, record.Request(k.Store.Namespace, value))
	return setError(&res, err)
}

func (k commandLock) del(ctx context.Context) (reply, error) {
	return k.release(ctx, k.key(), func(token lockcluster.Token) lockcluster.Request {
		return lockcluster.UnlockCommand{Namespace: k.Store.Namespace, Name: k.name, Token: token}
	})
}
