package forge_test

import (
	"encoding/json"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// templates returns the stored form of each sample's template.
func templates(t *testing.T) testutil.Records {
	t.Helper()
	records := testutil.Records{}
	for _, s := range samples(base, "infra") {
		_, e := receive(t, accounts(s.forge, base), s.header, s.body)
		value, err := json.Marshal(e.Template)
		if err != nil {
			t.Fatal(err)
		}
		records[s.String()] = string(value)
	}
	return records
}

// Templates keep the fields that each release stored, and a stored one still gives a comment on its pull request.
func TestReleasedTemplates(t *testing.T) {
	testutil.CheckRecorded(t, templates, func(t *testing.T, released testutil.Records) {
		written := templates(t)
		for name, value := range released {
			testutil.KeepsJSON(t, name, written[name], value)
			var template forge.Template
			if err := json.Unmarshal([]byte(value), &template); err != nil {
				t.Fatal(err)
			}
			comment, err := template.Comment("other", "atlantis plan")
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			a := accounts(template.Forge, base)
			_, e := receive(t, a, a.Header(comment), string(comment.Body))
			if e.Number != number || e.User != "other" || e.Comment != "atlantis plan" {
				t.Errorf("%s gives the event %+v", name, e)
			}
			testutil.KeepsJSON(t, name+" in a comment", string(e.Template.Payload), string(template.Payload))
		}
	})
}
