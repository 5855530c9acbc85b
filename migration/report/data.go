package report

import (
	"time"

	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/migration"
)

// Data is what a report shows. Its JSON fields are relied on by scripts.
type Data struct {
	GeneratedAt    time.Time                `json:"generated_at"`
	Status         Status                   `json:"status"`
	Comparison     Comparison               `json:"comparison"`
	Series         []health.Point           `json:"series"`   // oldest first
	Switches       []Switch                 `json:"switches"` // oldest first
	MismatchCounts migration.MismatchCounts `json:"mismatch_counts"`
	Mismatches     []migration.Mismatch     `json:"mismatches"` // newest first
}

// Status is where the migration is.
type Status struct {
	Mode       string    `json:"mode"`
	Active     string    `json:"active_system"` // empty when it differs from key to key
	Epoch      uint64    `json:"epoch"`
	Legacy     string    `json:"legacy"` // kind of the attached legacy system, empty for none
	LegacyHost string    `json:"legacy_host,omitempty"`
	Namespace  string    `json:"namespace"`
	Percentage uint32    `json:"percentage"`
	GateClosed bool      `json:"gate_closed"`
	ChangedAt  time.Time `json:"changed_at,omitzero"`
	Reason     string    `json:"reason,omitempty"`
	Rollback   string    `json:"rollback,omitempty"` // what the automatic rollback is at
}

// Comparison is how the enhanced system does beside the legacy one. The ratios
// are enhanced / legacy: below 1 is better.
type Comparison struct {
	Comparable         bool     `json:"comparable"` // both had enough operations
	LatencyImprovement float64  `json:"latency_improvement"`
	MemoryIncrease     float64  `json:"memory_increase"`
	MemoryUnavailable  bool     `json:"memory_unavailable"` // MemoryIncrease was not measured
	ErrorRateChange    float64  `json:"error_rate_change"`
	Recommendation     string   `json:"recommendation"`
	Compatible         bool     `json:"compatible"` // the health check's result
	Issues             []string `json:"issues"`
}

// Switch is one change of the active system, or an attempt at one.
type Switch struct {
	At           time.Time `json:"at"`
	From         string    `json:"from"`
	To           string    `json:"to"`
	Epoch        uint64    `json:"epoch"`
	Reason       string    `json:"reason"`
	GateClosedMS float64   `json:"gate_closed_ms"`
	Carried      int       `json:"carried"` // records that the target had to be given
	Automatic    bool      `json:"automatic"`
	Failed       string    `json:"failed,omitempty"` // why it did not happen; empty if it did
}
