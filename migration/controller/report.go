package controller

import (
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/migration/report"
)

// Health is the figures that go with a [Status], from the leader.
type Health struct {
	Answer   health.MetricsAnswer  `json:"figures"`
	Series   []health.Point        `json:"series"`
	Rollback health.RollbackStatus `json:"rollback"`
}

// ReportOf makes the report of a status.
func ReportOf(s *Status) report.Data {
	h := Health{} // absent figures are shown as none
	if s.Health != nil {
		h = *s.Health
	}
	p, status := h.Answer.Performance, health.HealthStatus{Compatible: true}
	if h.Answer.Health != nil {
		status = *h.Answer.Health
	}
	d := report.Data{
		GeneratedAt: time.Now().UTC().Round(time.Second),
		Status: report.Status{
			Mode: s.Mode, Active: s.ActiveSystem, Epoch: s.Epoch, Legacy: s.Legacy.Kind, LegacyHost: s.Legacy.Host,
			Namespace: s.Namespace, Percentage: s.Percentage, GateClosed: s.GateClosed, ChangedAt: s.Since, Reason: s.Reason,
			Rollback: string(h.Rollback.State),
		},
		Comparison: report.Comparison{
			Comparable: p.Comparable, LatencyImprovement: p.LatencyImprovement, MemoryIncrease: p.MemoryIncrease, MemoryUnavailable: p.MemoryUnavailable,
			ErrorRateChange: p.ErrorRateChange, Recommendation: p.Recommendation,
			Compatible: status.Compatible, Issues: status.Issues,
		},
		MismatchCounts: s.Shadow.MismatchCounts, Mismatches: s.Mismatches,
	}
	d.MismatchCounts.Unexplained += s.Shadow.Inherited
	d.Series = append(d.Series, h.Series...)
	for _, one := range s.Switches {
		d.Switches = append(d.Switches, report.Switch{
			At: one.Time, From: one.From, To: one.To, Epoch: one.Epoch, Reason: one.Reason, GateClosedMS: one.GateClosedMS,
			Carried: one.Carried, Automatic: strings.HasPrefix(one.Reason, health.AutomaticRollback), Failed: one.Error,
		})
	}
	return d
}
