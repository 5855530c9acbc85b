package rpc

import (
	"fmt"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const featureDisabled = "feature disabled: "

// nameFeatures makes a refusal for a disabled feature name all that req lacks. The rules name only the first, and
// their text is replicated state.
func (l *lockService) nameFeatures(req lockcluster.Request, res *lockcluster.Result) {
	if res.Status != lockcluster.StatusRefused || !strings.HasPrefix(res.Text, featureDisabled) {
		return
	}
	var missing []string
	l.node.StaleRead(func(r state.Reader, _ uint64) {
		for _, f := range command.FeaturesOf(req) {
			if !state.FeatureOn(r, f) {
				missing = append(missing, string(f))
			}
		}
	})
	if len(missing) > 1 {
		res.Text = fmt.Sprintf(`%s%s: turn them on with "lockcluster cluster feature enable %s"`, featureDisabled, strings.Join(missing, ", "), strings.Join(missing, " "))
	}
}
