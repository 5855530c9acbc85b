package state

import (
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// SetMaintenance implements [command.Rules].
func (a rules) SetMaintenance(r lockcluster.SetMaintenance) lockcluster.Result {
	r.Actor = a.actor(r.Actor)
	key := maintenanceKey(r.Namespace, r.Repo, r.Workspace)
	_, had := a.tx.Get(key)
	event := lockcluster.Event{Type: lockcluster.EventMaintenanceBegun, Namespace: r.Namespace, Text: scopeText(&r.Maintenance), User: r.Actor, Reason: r.Reason}
	switch {
	case r.End && !had:
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: "there is no maintenance of " + scopeText(&r.Maintenance)}
	case r.End:
		a.tx.Delete(key)
		a.meta.Maintenances--
		prefix := inNamespace(tableQueue, r.Namespace, "")
		if r.Repo != "" {
			prefix += r.Repo + "/"
		}
		a.tx.Scan(prefix, "", func(key string, _ []byte) bool {
			a.freed(r.Namespace, key[len(r.Namespace)+2:])
			return true
		})
		event.Type = lockcluster.EventMaintenanceEnded
	case had: // its actor relies on it
		return refuse("there is a maintenance of %s already: end that first", scopeText(&r.Maintenance))
	case a.meta.Maintenances >= lockcluster.MaintenancesMax:
		return refuse("%d maintenances are under way already: end some", lockcluster.MaintenancesMax)
	default:
		a.tx.Put(key, encode(&statepb.MaintenanceRecord{Actor: []byte(r.Actor), Reason: []byte(r.Reason), SinceUnixMs: a.env.Now.UnixMilli(), Freeze: r.Freeze}))
		a.meta.Maintenances++
	}
	a.note(&event)
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// scopeText says what a maintenance covers. Events have it, and are part of the state: it must stay as it is.
func scopeText(m *lockcluster.Maintenance) string {
	switch {
	case m.Repo == "" && m.Workspace == "":
		return "all locks"
	case m.Workspace == "":
		return "repository " + m.Repo
	case m.Repo == "":
		return "workspace " + m.Workspace
	}
	return "workspace " + m.Workspace + " of repository " + m.Repo
}

// maintenanceOf returns the maintenance that covers a lock, nil if none does.
func (a *Applier) maintenanceOf(key *lockcluster.Key) *lockcluster.Maintenance {
	if a.meta.Maintenances == 0 {
		return nil
	}
	return maintenanceOf(a.tx, key)
}

func maintenanceOf(r Reader, key *lockcluster.Key) *lockcluster.Maintenance {
	for _, scope := range [...][2]string{{key.Repo, key.Workspace}, {key.Repo, ""}, {"", key.Workspace}, {"", ""}} {
		var rec statepb.MaintenanceRecord
		if get(r, maintenanceKey(key.Namespace, scope[0], scope[1]), &rec) {
			return maintenanceFrom(key.Namespace, scope[0], scope[1], &rec)
		}
	}
	return nil
}

func maintenanceFrom(ns, repo, workspace string, rec *statepb.MaintenanceRecord) *lockcluster.Maintenance {
	return &lockcluster.Maintenance{
		Namespace: ns, Repo: repo, Workspace: workspace, Actor: string(rec.GetActor()), Reason: string(rec.GetReason()), Since: millis(rec.GetSinceUnixMs()),
		Freeze: rec.GetFreeze(),
	}
}

// Maintenances calls yield for each maintenance of a namespace until it returns false.
func Maintenances(r Reader, ns string, yield func(*lockcluster.Maintenance) bool) {
	scanMaintenances(r, inNamespace(tableMaintenance, ns, ""), yield)
}

// AllMaintenances is [Maintenances] for all namespaces.
func AllMaintenances(r Reader, yield func(*lockcluster.Maintenance) bool) {
	scanMaintenances(r, string(rune(tableMaintenance)), yield)
}

func scanMaintenances(r Reader, prefix string, yield func(*lockcluster.Maintenance) bool) {
	r.Scan(prefix, "", func(key string, value []byte) bool {
		var rec statepb.MaintenanceRecord
		decode(key, value, &rec)
		ns, scope, _ := strings.Cut(key[1:], "\x00")
		repo, workspace, _ := strings.Cut(scope, "\x00")
		return yield(maintenanceFrom(ns, repo, workspace, &rec))
	})
}

// endMaintenances ends those of a namespace about which this system decides no longer.
func (a *Applier) endMaintenances(ns, why string) {
	var all []*lockcluster.Maintenance
	Maintenances(a.tx, ns, func(m *lockcluster.Maintenance) bool {
		all = append(all, m)
		return true
	})
	for _, m := range all {
		a.tx.Delete(maintenanceKey(ns, m.Repo, m.Workspace))
		a.meta.Maintenances--
		a.note(&lockcluster.Event{Type: lockcluster.EventMaintenanceEnded, Namespace: ns, Text: scopeText(m), User: m.Actor, Reason: why})
	}
}
