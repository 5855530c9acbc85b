package ledger

import (
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// filled returns a record with every exported field set.
func filled[T any]() (record T) {
	var exported []reflect.StructField
	for field := range reflect.TypeFor[T]().Fields() {
		if field.IsExported() {
			exported = append(exported, field)
		}
	}
	values := testutil.FillFields(reflect.Zero(reflect.StructOf(exported)).Interface(), nil)
	for field, value := range reflect.ValueOf(values).Fields() {
		reflect.ValueOf(&record).Elem().FieldByName(field.Name).Set(value)
	}
	return record
}

// writeAll stores a record of each kind, and returns them with fixed values for times and random names.
func writeAll(t *testing.T, s *Store, replica Replica, state State, entry Entry, webhook forge.Webhook) testutil.Records {
	t.Helper()
	ctx := t.Context()
	registration, err := s.Admit(ctx, replica, time.Hour)
	must(t, err)
	must(t, registration.Renew(ctx, nil))
	must(t, s.SetDrained(ctx, "drained", true))
	must(t, s.SetDrained(ctx, "resumed", false))

	must(t, s.Enqueue(ctx, Entry{Pull: entry.Pull, Delivery: "delivered"}, webhook))
	fence, err := s.Claim(ctx, entry.Pull, Owner{}, replica)
	must(t, err)
	_, err = s.Save(ctx, fence, &state, viewOf(t, s).Inbox[entry.Pull]...)
	must(t, err)
	must(t, s.Enqueue(ctx, entry, webhook))

	fence, err = s.Claim(ctx, pullNumber(2), Owner{}, replica)
	must(t, err)
	must(t, s.Release(ctx, fence, "successor"))
	for order, argument := range map[Order]string{OrderOwn: "", OrderMove: "successor", OrderResume: "", OrderPriority: "high"} {
		must(t, s.Order(ctx, fence.Pull, order, argument))
	}

	docs, err := s.Client.ListDocuments(ctx, s.Namespace+"+agent", "")
	must(t, err)
	records, now := testutil.Records{}, regexp.MustCompile(`("Received"|"Since"):"20[^"]+"`)
	for _, doc := range docs {
		if strings.Contains(doc.Key, fence.Pull.String()) {
			doc.Key = path.Dir(doc.Key) + "/RANDOM"
		}
		records[doc.Key] = now.ReplaceAllString(string(doc.Value), `$1:"2026-01-02T03:04:05Z"`)
	}
	return records
}

// The records of each release are read whole, and written again with the same keys, field names and values.
func TestReleasedRecords(t *testing.T) {
	t.Parallel()
	id := pullNumber(1)
	testutil.CheckRecorded(t, func(t *testing.T) testutil.Records {
		state, entry := filled[State](), filled[Entry]()
		state.Template, entry.Pull = forge.Template{Forge: forge.GitHub, Payload: []byte(`{"action":"created"}`)}, id
		webhook := forge.Webhook{Forge: forge.GitHub, Header: map[string]string{"X-Github-Event": "ping"}, Body: []byte("{\n}")}
		return writeAll(t, startStore(t), filled[Replica](), state, entry, webhook)
	}, func(t *testing.T, released testutil.Records) {
		s := startStore(t)
		putRaw(t, s, released)
		v := viewOf(t, s)
		replica, owned := v.OwnerOf(id)
		if !owned || len(v.Owners) != 2 || len(v.Inbox[id]) != 1 || v.Pending() != 5 || !maps.Equal(v.Drained, map[string]bool{"drained": true}) {
			t.Fatalf("the view is incomplete: %+v", v)
		}
		state, err := s.State(t.Context(), id)
		must(t, err)
		webhook, err := s.Webhook(t.Context(), v.Inbox[id][0])
		must(t, err)

		written := writeAll(t, &Store{Client: s.Client, Namespace: "again"}, replica, state, v.Inbox[id][0], webhook)
		for key, want := range released {
			got, ok := written[key]
			if !ok {
				t.Fatalf("%s is not among the written keys %q", key, slices.Sorted(maps.Keys(written)))
			}
			got, gotBody, _ := strings.Cut(got, "\n")
			want, wantBody, _ := strings.Cut(want, "\n")
			if testutil.KeepsJSON(t, key, got, want); gotBody != wantBody {
				t.Errorf("%s: the body is %q, the release stored %q", key, gotBody, wantBody)
			}
		}
	})
}

// The size of a chunk is a stored format: a reader derives the keys from it.
func TestReleasedChunkKeys(t *testing.T) {
	const size = 4 << 20
	for n, want := range map[int][]string{size: {"body/e/0"}, size + 1: {"body/e/0", "body/e/1"}} {
		if got := (Entry{Name: "e", Size: n}).chunkKeys(); !slices.Equal(got, want) {
			t.Errorf("%d bytes have the keys %q, want %q", n, got, want)
		}
	}
}
