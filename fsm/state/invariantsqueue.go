package state

import (
	"encoding/binary"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// waiting checks sessions, queues, tickets, maintenances and events.
func (c *checker) waiting() {
	places := c.tickets()
	c.queues(places)
	c.sessions()
	if n := c.each(tableMaintenance, func(string, string, []byte) {}); n != c.meta.GetMaintenances() {
		c.fail("%d maintenances, but the counter says %d", n, c.meta.GetMaintenances())
	}
	if bits := featuresOn(c.r); bits != c.meta.GetFeatures() {
		c.fail("features %b are on, but the counters say %b", bits, c.meta.GetFeatures())
	}
	var events, size uint64
	c.r.Scan(string(rune(tableEvents)), "", func(key string, value []byte) bool {
		var rec statepb.EventsRecord
		decode(key, value, &rec)
		events += uint64(len(rec.GetEvents()))
		size += uint64(len(value))
		return true
	})
	if events != c.waits.GetEvents() || size != c.waits.GetEventBytes() {
		c.fail("%d events of %d bytes, but the counters say %d and %d", events, size, c.waits.GetEvents(), c.waits.GetEventBytes())
	}
}

// tickets checks the waiting requests, and returns in which queue each stands.
func (c *checker) tickets() map[recordName]uint64 {
	places := map[recordName]uint64{}
	var tickets, waiting, ended, endedSize, size uint64
	c.each(tableTicket, func(ns, rest string, value []byte) {
		t := readTicket(c.r, ns, binary.BigEndian.Uint64([]byte(rest)))
		if t.number > c.waits.GetLastTicket() || len(t.locks) == 0 {
			c.fail("ticket %d of %d has %d requests", t.number, c.waits.GetLastTicket(), len(t.locks))
			return
		}
		if !t.stands {
			ended++
			endedSize += uint64(len(value))
			return
		}
		tickets++
		waiting += uint64(len(t.locks))
		size += sizeOf(t.rec.GetRequests())
		name := t.name(int(t.rec.GetAt()))
		places[name]++
		if _, ok := c.r.Get(waiterKey(name, t.locks[0].Priority, t.number)); !ok {
			c.fail("ticket %d does not stand in the queue of %q", t.number, name.text)
		}
		if host, ok := c.r.Get(ownerTicketKey(ns, &t.locks[0].Owner, name.text, t.number)); !ok || string(host) != t.locks[0].Owner.Host {
			c.fail("ticket %d is not in the index of its owner", t.number)
		}
		var lease statepb.LeaseRecord
		if has := get(c.r, leaseKey(lockcluster.RecordTicket, ns, numberText(t.number)), &lease); has != (t.rec.GetTimeoutNs() > 0) || lease.GetTtlNs() != t.rec.GetTimeoutNs() {
			c.fail("ticket %d: its time limit does not fit its lease", t.number)
		} else if has {
			c.leaseN++
		}
		if heartbeatOf(c.r, ns, t.number) > 0 {
			c.leaseN++
		}
		for i := range t.locks {
			if held := GetLock(c.r, ns, t.name(i).text); i == int(t.rec.GetAt()) && held != nil && !held.Kind.Blocked() && held.Owner.Same(t.locks[i].Owner) {
				c.fail("ticket %d waits for %q, which its owner has", t.number, name.text)
			}
		}
	})
	if n := c.each(tableOwnerTicket, func(string, string, []byte) {}); n != tickets || waiting != c.waits.GetWaiting() || size != c.waits.GetWaitingBytes() {
		c.fail("%d requests of %d bytes wait for %d locks, %d are in the index of owners, and the counters say %d locks and %d bytes", tickets, size, waiting, n, c.waits.GetWaiting(), c.waits.GetWaitingBytes())
	}
	var order uint64
	c.r.Scan(string(rune(tableEnded)), "", func(_ string, value []byte) bool {
		if _, ok := c.r.Get(string(value)); !ok {
			c.fail("an ended ticket is gone before its order")
		}
		order++
		return true
	})
	if order != ended || ended != c.waits.GetEnded() || endedSize != c.waits.GetEndedBytes() {
		c.fail("%d tickets of %d bytes have ended, %d are in order, and the counters say %d and %d", ended, endedSize, order, c.waits.GetEnded(), c.waits.GetEndedBytes())
	}
	return places
}

func (c *checker) queues(places map[recordName]uint64) {
	n := c.each(tableQueue, func(ns, text string, value []byte) {
		var q statepb.QueueRecord
		decode(string(rune(tableQueue)), value, &q)
		name := recordName{ns, text}
		if q.GetWaiting() != places[name] || q.GetWaiting() == 0 && q.GetReserved() == 0 {
			c.fail("the queue of %q counts %d requests, %d stand in it", text, q.GetWaiting(), places[name])
		}
		_, held := c.r.Get(lockKey(ns, text))
		held = held || GetKept(c.r, ns, text) != nil
		if q.GetReserved() != 0 {
			if t := readTicket(c.r, ns, q.GetReserved()); held || t == nil || !t.stands || len(t.locks) == 1 {
				c.fail("lock %q is reserved for ticket %d, which does not fit", text, q.GetReserved())
			}
		} else if t := readTicket(c.r, ns, firstOf(c.r, name, &q)); !held && maintenanceOf(c.r, &t.locks[t.rec.GetAt()].Key) == nil {
			c.fail("lock %q is free while %d requests wait for it", text, q.GetWaiting())
		}
	})
	if n != c.meta.GetQueues() {
		c.fail("%d queues, but the counter says %d", n, c.meta.GetQueues())
	}
}

func (c *checker) sessions() {
	n := c.each(tableSession, func(ns, id string, value []byte) {
		var rec statepb.SessionRecord
		decode(string(rune(tableSession)), value, &rec)
		var items uint64
		prefix := sessionItemPrefix(ns, id)
		c.r.Scan(prefix, "", func(key string, _ []byte) bool {
			item := key[len(prefix):]
			if item[0] == 't' {
				items += uint64(len(readTicket(c.r, ns, binary.BigEndian.Uint64([]byte(item[1:]))).locks))
			} else {
				items++
				if held := GetLock(c.r, ns, item[1:]); held == nil || held.Session != id {
					c.fail("session %s has a lock that does not know it", id)
				}
			}
			return true
		})
		if items != rec.GetItems() {
			c.fail("session %s counts %d locks and requests, there are %d", id, rec.GetItems(), items)
		}
		var lease statepb.LeaseRecord
		if !get(c.r, leaseKey(lockcluster.RecordSession, ns, id), &lease) || lease.GetTtlNs() != rec.GetTtlNs() {
			c.fail("session %s has no lease that fits", id)
		}
		c.leaseN++
	})
	if n != c.waits.GetSessions() {
		c.fail("%d sessions, but the counter says %d", n, c.waits.GetSessions())
	}
}
