package resp

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/refusal"
)

// The commands that only read. Each serves a connection and a script.

func dataGet(s *session, args [][]byte) reply {
	n := nameOf(args[1])
	v, ok := s.value(&n)
	if s.shown != nil && !n.isDocument() && !s.shown[n] {
		s.shown[n] = false
	}
	if !ok {
		return replyNull
	}
	return bulk(v)
}

// mgetSizeMax bounds the values of one MGET in a script, which copies them.
const mgetSizeMax = 2 * lockcluster.ValueSizeMax

func dataMGet(s *session, args [][]byte) reply {
	items := make([]reply, 0, len(args)-1)
	size := 0
	for i := range args[1:] {
		items = append(items, dataGet(s, args[i:i+2]))
		if size += len(items[i].data); s.tx != nil && size > mgetSizeMax {
			return errorf("ERR the values have more than %d bytes; ask for fewer keys", mgetSizeMax)
		}
	}
	return array(items...)
}

func dataStrlen(s *session, args [][]byte) reply {
	n := nameOf(args[1])
	v, _ := s.value(&n)
	return integer(int64(len(v)))
}

func dataExists(s *session, args [][]byte) reply {
	n := int64(0)
	for _, k := range args[1:] {
		if s.has(nameOf(k)) {
			n++
		}
	}
	return integer(n)
}

func dataType(s *session, args [][]byte) reply {
	if s.has(nameOf(args[1])) {
		return status("string")
	}
	return status("none")
}

func dataKeys(s *session, args [][]byte) reply { return s.matching(string(args[1])) }

// patternSizeMax is the size of a pattern for one key, each byte escaped. The time to match a key grows with
// the pattern.
const patternSizeMax = 2 * lockcluster.KeySizeMax

func (s *session) matching(pattern string) reply {
	if len(pattern) > patternSizeMax {
		return errorf("ERR a pattern has at most %d bytes", patternSizeMax)
	}
	return reply{kind: kindKeys, keys: s.keys(pattern)}
}

func dataDBSize(s *session, _ [][]byte) reply {
	n := int64(0)
	for _, kind := range recordKinds {
		s.noteRange(kind, "")
		state.Keys(s.reader(), s.ns, kind, "", func(string) bool {
			n++
			return true
		})
	}
	return integer(n)
}

// dataScan returns everything at once, whatever cursor and COUNT say, except to an Atlantis that frees the locks of a
// pull request, see [page].
func dataScan(s *session, args [][]byte) reply {
	cursor, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return errReply("ERR invalid cursor")
	}
	pattern, want := "*", "string"
	for i := 2; i < len(args); i += 2 {
		if i+1 >= len(args) {
			return errReply(textSyntax)
		}
		v := string(args[i+1])
		switch strings.ToLower(string(args[i])) {
		case "match":
			pattern = v
		case "count":
			n, err := strconv.ParseInt(v, 10, 64)
			if err != nil {
				return errReply(textNotInt)
			}
			if n < 1 {
				return errReply(textSyntax)
			}
		case "type":
			want = strings.ToLower(v)
		default:
			return errReply(textSyntax)
		}
	}
	list, next := reply{kind: kindKeys}, uint64(0)
	if want == "string" {
		if list = s.matching(pattern); list.isError() {
			return list
		}
		if _, frees := exactRepo(pattern); (frees || pattern == listPattern) && s.goRedis && s.tx == nil {
			if s.useScanKeys(list.keys); frees {
				list.keys, next = page(list.keys, cursor)
			}
		}
	}
	return array(bulkText(strconv.FormatUint(next, 10)), list)
}

// listPattern is the SCAN pattern with which Atlantis lists all locks.
const listPattern = "pr*"

// useScanKeys replaces the key of each lock by one that Atlantis can read; see [refusal.ScanKey].
func (s *session) useScanKeys(keys []string) {
	if !s.s.cfg.Upgraded() {
		return
	}
	for i, key := range keys {
		if text, ok := strings.CutPrefix(key, lockPrefix); ok {
			if l := state.GetLock(s.reader(), s.ns, text); l != nil {
				keys[i] = refusal.ScanKey(l)
			}
		}
	}
}

// pagesMax bounds how often a client has to ask for the next page.
const pagesMax = 500

// page returns the next keys after a cursor, and the cursor for those that follow, zero if there are none. When a pull
// request is closed Atlantis reads one key after the other, and gives up, for good, at one that is gone by then: so it
// learns of few keys at a time. The order is that of a hash: a cursor means the same on every node, whatever was taken or
// freed meanwhile.
func page(keys []string, cursor uint64) (some []string, next uint64) {
	type place struct {
		at  uint64
		key string
	}
	left := make([]place, 0, len(keys))
	for _, key := range keys {
		h := fnv.New64a()
		_, _ = h.Write([]byte(key)) // it never fails
		if at := max(h.Sum64(), 1); at >= cursor {
			left = append(left, place{at, key})
		}
	}
	slices.SortFunc(left, func(a, b place) int { return cmp.Compare(a.at, b.at) })
	size := 1 + len(keys)/pagesMax
	for i, p := range left {
		if i >= size && p.at != left[i-1].at {
			return some, p.at
		}
		some = append(some, p.key)
	}
	return some, 0
}

// dataTTL answers TTL, PTTL, EXPIRETIME and PEXPIRETIME: -2 for no such key,
// -1 for one that does not expire. The time is what the wall clock tells; the
// leader's own clock decides, and time without a leader does not count.
func dataTTL(s *session, args [][]byte) reply {
	n := nameOf(args[1])
	if !n.isDocument() {
		if s.has(n) {
			return integer(-1)
		}
		return integer(-2)
	}
	d := s.document(n.key)
	switch {
	case d == nil:
		return integer(-2)
	case d.TTL == 0:
		return integer(-1)
	}
	at := d.ArmedAt.Add(d.TTL)
	left := max(0, at.Sub(s.now))
	switch asciiLower(args[0]) {
	case "ttl":
		return integer(int64((left + 500*time.Millisecond) / time.Second))
	case "pttl":
		return integer(int64(left / time.Millisecond))
	case "expiretime":
		return integer((at.UnixMilli() + 500) / 1000)
	}
	return integer(at.UnixMilli())
}

func dataTime(s *session, _ [][]byte) reply {
	return array(
		bulkText(strconv.FormatInt(s.now.Unix(), 10)),
		bulkText(strconv.Itoa(s.now.Nanosecond()/1000)),
	)
}

func dataEcho(_ *session, args [][]byte) reply { return bulk(args[1]) }

func dataPing(_ *session, args [][]byte) reply {
	switch len(args) {
	case 1:
		return status("PONG")
	case 2:
		return bulk(args[1])
	}
	return wrongArgs("ping")
}

func asciiLower(b []byte) string { return strings.ToLower(string(b)) }
