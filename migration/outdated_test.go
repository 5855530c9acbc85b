package migration

import (
	"fmt"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// Only what an earlier import of the same source has brought is outdated. What another
// source may have brought, or somebody has taken in the cluster, is not the source's.
func TestOutdated(t *testing.T) {
	had := append(manyLocks(3, 0), SourceRecord{
		Bucket: BucketPulls, Key: "h::r::1", Value: []byte(`{"Pull":{"Num":1,"BaseRepo":{"FullName":"r","VCSHost":{"Hostname":"h"}}}}`),
	})
	c := newCluster()
	first := mustPlan(t, PlanOptions{}, had...)
	if _, err := (Importer{Cluster: c}).Import(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	key := first.Records[2].Request.(lockcluster.Acquire).Key
	for _, req := range []lockcluster.Request{
		lockcluster.Release{Namespace: key.Namespace, Text: key.Text()},
		lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "nightly"}},
	} {
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, req); err != nil {
			t.Fatal(err)
		}
	}
	had[1].Value, had[2].Value = lockValue("acme/app", "p0001", 99, noon, ""), lockValue("acme/app", "p0002", 99, noon, "")
	had[3].Value = append(had[3].Value, ' ')
	now := mustPlan(t, PlanOptions{}, had...)
	this := Imported{Origin: "this", At: noon}
	for _, test := range []struct {
		name            string
		earlier         []Imported
		outdated, taken []string
	}{
		{"the same source", []Imported{this}, []string{had[1].Key, had[3].Key}, nil},
		{"another one, too", []Imported{this, {Origin: "another", At: noon}}, []string{had[3].Key}, nil},
		{"another one, which did not bring it", []Imported{this, {Origin: "another", At: noon, Filter: BloomFilter(&Plan{})}}, []string{had[1].Key, had[3].Key}, nil},
		{"long before the locks were taken", []Imported{{Origin: "this", At: noon.Add(-time.Hour)}}, []string{had[1].Key, had[3].Key}, []string{had[1].Key}},
	} {
		outdated, taken := Outdated(now, &this, test.earlier, c.mem.View())
		var keys []string
		for _, rec := range outdated {
			keys = append(keys, rec.Identity)
		}
		sameStrings(t, test.name+": outdated", keys, test.outdated)
		sameStrings(t, test.name+": taken", taken, test.taken)
	}
}

// A pull status that is gone from the source is outdated only if it is known to be from there,
// and not if the source is empty. A command lock never is: somebody may have set it here.
func TestOutdatedAndGone(t *testing.T) {
	status := func(n int) SourceRecord {
		return SourceRecord{
			Bucket: BucketPulls, Key: fmt.Sprintf("h::r::%d", n),
			Value: fmt.Appendf(nil, `{"Pull":{"Num":%d,"BaseRepo":{"FullName":"r","VCSHost":{"Hostname":"h"}}}}`, n),
		}
	}
	apply := func(at time.Time) SourceRecord {
		return SourceRecord{Bucket: BucketCommandLocks, Key: "apply/lock", Value: compat.NewCommandLockValue(compat.CommandApply, at)}
	}
	c := newCluster()
	if _, err := (Importer{Cluster: c}).Import(t.Context(), mustPlan(t, PlanOptions{}, status(1), status(2), apply(noon))); err != nil {
		t.Fatal(err)
	}
	brought := func(origin string, records ...SourceRecord) Imported {
		return Imported{Origin: origin, At: noon, Filter: BloomFilter(mustPlan(t, PlanOptions{}, records...))}
	}
	all := brought("this", status(1), status(2), apply(noon))
	crowded := make([]SourceRecord, 5000)
	for i := range crowded {
		crowded[i] = status(i + 1)
	}
	for _, test := range []struct {
		name    string
		earlier []Imported
		want    []string
	}{
		{"from this source", []Imported{all}, []string{"h::r::2"}},
		{"it is not known what it brought", []Imported{{Origin: "this", At: noon}}, nil},
		{"another source may have brought it", []Imported{all, {Origin: "another", At: noon}}, nil},
		{"another source did not bring it", []Imported{all, brought("another", status(7))}, []string{"h::r::2"}},
		{"made in the cluster", []Imported{brought("this", status(1))}, nil},
		{"locked anew in the cluster", []Imported{brought("this", status(1), apply(noon.Add(-time.Hour)))}, nil},
		{"of too many to tell", []Imported{brought("this", crowded...)}, nil},
	} {
		now := mustPlan(t, PlanOptions{}, status(1))
		outdated, _ := Outdated(now, &Imported{Origin: "this"}, test.earlier, c.mem.View())
		var keys []string
		for _, rec := range outdated {
			keys = append(keys, rec.Identity)
		}
		sameStrings(t, test.name, keys, test.want)
		if left := GoneRecords(now, c.mem.View(), outdated...); len(left)+len(outdated) != 2 {
			t.Errorf("%s: %d are outdated and %d left, want 2 together", test.name, len(outdated), len(left))
		}
	}
	if outdated, _ := Outdated(mustPlan(t, PlanOptions{}), &Imported{Origin: "this"}, []Imported{all}, c.mem.View()); len(outdated) > 0 {
		t.Errorf("of an empty source %d records are outdated, want none", len(outdated))
	}
}
