package state

import (
	"encoding/binary"
	"fmt"

	"github.com/lockcluster/lockcluster"
)

// The tables of the store: the first byte of a record's key. Persisted in
// snapshots, never reuse.
//
//	l ns 0 text            lock
//	p ns 0 repo 0 pull text  pull index: no value
//	h ns 0 repo            VCS host of a repository that holds locks
//	c ns 0 name            command lock
//	d ns 0 key             document
//	x kind ns 0 key        lease: a lock or document that expires
//	m                      counters of the data
//	g                      the migration between two systems
//	s name                 setting
//	n id                   node
//	a client 0 seq         remembered answer
//	k client               what a client has acknowledged
//	o order                answers in the order they were remembered
//	y order                clients in the order they were last seen
//	r                      counters of the remembered answers
//	q ns 0 text            queue of a lock, or its reservation
//	w ns 0 size text priority ticket   place in a queue: no value
//	t ns 0 ticket          request that waits, or has waited
//	i ns 0 size owner size text ticket   waiting requests by owner and lock: VCS host of the owner
//	u order                ended tickets in the order of their end
//	e ns 0 session         session
//	f ns 0 session 0 item  what ends with a session: l text, t ticket: no value
//	z ns 0 repo 0 workspace    maintenance
//	j index                events of a log entry
//	b                      counters of sessions, queues and events
//	v name                 user
//	K ns 0 text            lock that is kept for its previous holder
//	O ns 0 size owner text   kept locks by owner: no value
//
// ns, repo and session hold no NUL byte; what stands last, or after its size, may hold any byte.
const (
	tableLock        = 'l'
	tablePull        = 'p'
	tableRepo        = 'h'
	tableCommand     = 'c'
	tableDocument    = 'd'
	tableLease       = 'x'
	tableMeta        = 'm'
	tableMigration   = 'g'
	tableSetting     = 's'
	tableNode        = 'n'
	tableAnswer      = 'a'
	tableClient      = 'k'
	tableAnswerOrder = 'o'
	tableClientOrder = 'y'
	tableRequestMeta = 'r'
	tableQueue       = 'q'
	tableWaiter      = 'w'
	tableTicket      = 't'
	tableOwnerTicket = 'i'
	tableEnded       = 'u'
	tableSession     = 'e'
	tableSessionItem = 'f'
	tableMaintenance = 'z'
	tableEvents      = 'j'
	tableWaitMeta    = 'b'
	tableUser        = 'v'
	tableKept        = 'K'
	tableOwnerKept   = 'O'
)

func isInternal(key string) bool {
	switch key[0] {
	case tableNode, tableAnswer, tableClient, tableAnswerOrder, tableClientOrder, tableRequestMeta,
		tableTicket, tableEnded, tableEvents, tableWaitMeta:
		return true
	}
	return false
}

const (
	keyMeta        = string(tableMeta)
	keyMigration   = string(tableMigration)
	keyRequestMeta = string(tableRequestMeta)
	keyWaitMeta    = string(tableWaitMeta)
)

func inNamespace(table byte, ns, rest string) string {
	return string(rune(table)) + ns + "\x00" + rest // tables are ASCII; one allocation
}

func lockKey(ns, text string) string    { return inNamespace(tableLock, ns, text) }
func repoKey(ns, repo string) string    { return inNamespace(tableRepo, ns, repo) }
func commandKey(ns, name string) string { return inNamespace(tableCommand, ns, name) }
func documentKey(ns, key string) string { return inNamespace(tableDocument, ns, key) }
func nodeKey(id string) string          { return string(tableNode) + id }

// IsConfiguration reports whether a record is a setting or a user.
func IsConfiguration(key string) bool { return key[0] == tableSetting || key[0] == tableUser }

func settingKey(name string) string  { return string(tableSetting) + name }
func userKey(name string) string     { return string(tableUser) + name }
func clientKey(client string) string { return string(tableClient) + client }
func answerOrderKey(order uint64) string {
	return string(appendUint64([]byte{tableAnswerOrder}, order))
}

func clientOrderKey(order uint64) string {
	return string(appendUint64([]byte{tableClientOrder}, order))
}

func answerPrefix(client string) string { return string(tableAnswer) + client + "\x00" }

func answerKey(client string, seq uint64) string {
	var number [8]byte
	binary.BigEndian.PutUint64(number[:], seq)
	return string(tableAnswer) + client + "\x00" + string(number[:])
}

func pullPrefix(ns, repo string, pull int) string {
	var number [8]byte
	binary.BigEndian.PutUint64(number[:], uint64(pull))
	return string(tablePull) + ns + "\x00" + repo + "\x00" + string(number[:])
}

func queueKey(ns, text string) string { return inNamespace(tableQueue, ns, text) }

// waiterPrefix begins the places in the queue of a lock; the priority and the ticket follow.
func waiterPrefix(name recordName) string { return inNamespace(tableWaiter, name.ns, sized(name.text)) }

func waiterKey(name recordName, p lockcluster.Priority, ticket uint64) string {
	return waiterPrefix(name) + string(rune(p)) + numberText(ticket)
}

// sized returns text after its size, so that no other text begins with it.
func sized(text string) string {
	return string(binary.BigEndian.AppendUint16(nil, uint16(len(text)))) + text // at most lockcluster.KeySizeMax
}

// splitSized undoes sized, and returns what stands behind it.
func splitSized(s string) (text, rest string) {
	end := 2 + int(binary.BigEndian.Uint16([]byte(s[:2])))
	return s[2:end], s[end:]
}

func numberText(n uint64) string { return string(appendUint64(nil, n)) }

func ticketKey(ns string, ticket uint64) string {
	return inNamespace(tableTicket, ns, numberText(ticket))
}

// ownerPrefix begins the waiting requests of an owner. An owner is the same whether its host is known or not.
func ownerPrefix(ns string, o *lockcluster.Owner) string {
	id := "i" + o.ID
	if o.ID == "" {
		id = "p" + numberText(uint64(o.Pull)) + o.Repo // told apart, not counted
	}
	return inNamespace(tableOwnerTicket, ns, sized(id))
}

// ownerTicketKey is that of a request that waits for the lock with that key text.
func ownerTicketKey(ns string, o *lockcluster.Owner, text string, ticket uint64) string {
	return ownerPrefix(ns, o) + sized(text) + numberText(ticket)
}

func keptKey(ns, text string) string { return inNamespace(tableKept, ns, text) }

// ownerKeptPrefix begins the locks that are kept for an owner; the key text follows.
func ownerKeptPrefix(ns string, o *lockcluster.Owner) string {
	return string(tableOwnerKept) + ownerPrefix(ns, o)[1:]
}

func endedKey(order uint64) string { return string(appendUint64([]byte{tableEnded}, order)) }

func sessionKey(ns, session string) string { return inNamespace(tableSession, ns, session) }

func sessionItemPrefix(ns, session string) string {
	return inNamespace(tableSessionItem, ns, session+"\x00")
}

func lockItem(text string) string     { return "l" + text }
func ticketItem(ticket uint64) string { return "t" + numberText(ticket) }

func maintenanceKey(ns, repo, workspace string) string {
	return inNamespace(tableMaintenance, ns, repo+"\x00"+workspace)
}

func eventsKey(index uint64) string { return string(appendUint64([]byte{tableEvents}, index)) }

func leaseKey(kind lockcluster.RecordKind, ns, key string) string {
	return string(tableLease) + string(rune(kind)) + ns + "\x00" + key
}

// splitLeaseKey undoes leaseKey.
func splitLeaseKey(k string) (kind lockcluster.RecordKind, ns, key string) {
	kind = lockcluster.RecordKind(k[1])
	for i := 2; i < len(k); i++ {
		if k[i] == 0 {
			return kind, k[2:i], k[i+1:]
		}
	}
	panic(fmt.Sprintf("lease record without namespace: %d bytes", len(k)))
}

func appendUint64(b []byte, v uint64) []byte { return binary.BigEndian.AppendUint64(b, v) }

// kindTable returns the table of a kind's records.
func kindTable(s lockcluster.RecordKind) (byte, bool) {
	switch s {
	case lockcluster.RecordLock:
		return tableLock, true
	case lockcluster.RecordCommand:
		return tableCommand, true
	case lockcluster.RecordDocument:
		return tableDocument, true
	}
	return 0, false
}
