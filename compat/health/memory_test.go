package health

import (
	"runtime"
	"testing"
)

// A node cannot tell the memory of one system from that of the other, and says so.
func TestMemoryRatioIsUnavailable(t *testing.T) {
	recorder, err := NewRecorder(nil)
	if err != nil {
		t.Fatal(err)
	}
	m := NewMonitor(MonitorConfig{Source: recorder})
	runtime.GC()
	m.Sample()
	if a := m.Answer(); !a.Performance.MemoryUnavailable || a.MemoryUsage != (MemoryMetrics{}) {
		t.Errorf("got %+v with %+v", a.Performance, a.MemoryUsage)
	}
	measured := CompatibilityMetrics{MemoryUsage: MemoryMetrics{LegacyBytes: 100, EnhancedBytes: 150}}
	if r := measured.ComparePerformance(); r.MemoryUnavailable || r.MemoryIncrease != 1.5 {
		t.Errorf("with both figures: %+v", r)
	}
}
