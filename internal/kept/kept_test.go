package kept

import (
	"strconv"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
)

func TestMatches(t *testing.T) {
	at, one, two := time.Unix(100, 0), lockcluster.Token{Epoch: 1, Counter: 1}, lockcluster.Token{Epoch: 1, Counter: 2}
	before, after := at.Add(-time.Second), at.Add(time.Second)
	known, unknown := Lock{Grant{Token: one}, at}, Lock{At: at}
	if !known.Matches(one, after) || known.Matches(two, before) {
		t.Error("a known grant must match by its token alone")
	}
	if !unknown.Matches(two, before) || unknown.Matches(two, after) {
		t.Error("an unknown grant must match only a lock that was acquired before the DEL")
	}
}

func TestTableIsBoundedAndKeepsTheLaterDel(t *testing.T) {
	var table Table
	for i := range Max + 1 {
		table.Add(Lock{Grant{Key: strconv.Itoa(i)}, time.Unix(int64(i), 0)})
	}
	first := table.List()[0]
	later := Lock{first.Grant, time.Unix(2*Max, 0)}
	table.Add(later, first)
	table.Remove(first)
	if list := table.List(); len(list) != Max || list[Max-1] != later {
		t.Fatalf("%d locks, the newest is %v; want %d and %v", len(list), list[len(list)-1], Max, later)
	}
	table.Remove(later)
	if n := len(table.List()); n != Max-1 {
		t.Errorf("%d locks after a removal, want %d", n, Max-1)
	}
}
