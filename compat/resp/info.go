package resp

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/resp/script"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// infoSection is a part of the answer to INFO. It has those of Redis's fields that are
// true here: what this node does not know, or does not do, is left out.
type infoSection struct {
	name  string
	more  bool // not in an INFO without arguments
	write func(c *conn, b *infoText) error
}

func infoSections() []infoSection {
	return []infoSection{
		{name: "Server", write: infoServer},
		{name: "Clients", write: infoClients},
		{name: "Memory", write: infoMemory},
		{name: "Persistence", write: infoPersistence},
		{name: "Stats", write: infoStats},
		{name: "Replication", write: infoReplication},
		{name: "CPU", write: infoCPU},
		{name: "Commandstats", more: true, write: infoCommands},
		{name: "Errorstats", write: infoErrors},
		{name: "Cluster", write: infoCluster},
		{name: "Lockcluster", write: infoNodes},
		{name: "Keyspace", write: infoKeyspace},
	}
}

// infoText gathers the lines.
type infoText struct{ strings.Builder }

func (b *infoText) field(name string, value any) { fmt.Fprintf(b, "%s:%v\r\n", name, value) }

// cmdInfo answers INFO [section ...].
func cmdInfo(c *conn, args [][]byte) reply {
	want := map[string]bool{"default": len(args) == 1}
	for _, a := range args[1:] {
		want[asciiLower(a)] = true
	}
	var b infoText
	for _, s := range infoSections() {
		if !want["all"] && !want["everything"] && !want[strings.ToLower(s.name)] && (s.more || !want["default"]) {
			continue
		}
		if b.Len() > 0 {
			b.WriteString("\r\n")
		}
		fmt.Fprintf(&b, "# %s\r\n", s.name)
		if err := s.write(c, &b); err != nil {
			return failure(err, false)
		}
	}
	return bulkText(b.String())
}

func infoServer(c *conn, b *infoText) error {
	up := time.Since(c.s.started)
	b.field("redis_version", redisVersion)
	b.field("redis_mode", "standalone")
	b.field("lockcluster_version", c.s.cfg.Version)
	b.field("os", runtime.GOOS)
	b.field("arch_bits", strconv.IntSize)
	b.field("process_id", os.Getpid())
	b.field("run_id", c.s.runID)
	if _, port, err := net.SplitHostPort(c.s.ln.Addr().String()); err == nil {
		b.field("tcp_port", port)
	}
	b.field("server_time_usec", time.Now().UnixMicro())
	b.field("uptime_in_seconds", int(up.Seconds()))
	b.field("uptime_in_days", int(up.Hours()/24))
	return nil
}

func infoClients(c *conn, b *infoText) error {
	b.field("connected_clients", c.s.connCount())
	b.field("maxclients", c.s.cfg.ConnsMax)
	b.field("blocked_clients", c.s.waiting.size()) // GETs that wait for somebody's SET
	return nil
}

func infoMemory(_ *conn, b *infoText) error {
	b.field("used_memory", script.HeapBytes())
	if p, ok := readProcess(); ok {
		b.field("used_memory_rss", p.resident)
	}
	b.field("maxmemory", 0)
	b.field("maxmemory_policy", "noeviction")
	return nil
}

// infoPersistence says that there are no dumps and no append-only file, as in a Redis
// without them: every write is in the log of the cluster.
func infoPersistence(_ *conn, b *infoText) error {
	for _, name := range []string{"loading", "rdb_bgsave_in_progress", "aof_enabled", "aof_rewrite_in_progress"} {
		b.field(name, 0)
	}
	return nil
}

func infoStats(c *conn, b *infoText) error {
	m := c.s.metrics
	rejected, commands, errs := countOf(m.rejected), uint64(0), uint64(0)
	for i := range m.byCommand {
		calls, _ := m.calls(i)
		commands += calls
	}
	for _, counter := range m.byError {
		errs += countOf(counter)
	}
	b.field("total_connections_received", uint64(c.s.nextConn.Load())-rejected) // it counts from 1
	b.field("total_commands_processed", commands)
	b.field("total_net_input_bytes", countOf(m.received))
	b.field("total_net_output_bytes", countOf(m.sent))
	b.field("rejected_connections", rejected)
	b.field("evicted_keys", 0)
	b.field("total_error_replies", errs)
	return nil
}

// infoReplication calls every ready node a master: each takes writes. Any other node looks like a
// replica without its master, which the usual Redis health checks reject.
func infoReplication(c *conn, b *infoText) error {
	if ready := c.s.cfg.Ready; ready != nil && ready(&c.request) != nil {
		b.field("role", "slave")
		b.field("master_link_status", "down")
	} else {
		b.field("role", "master")
	}
	b.field("connected_slaves", 0)
	return nil
}

func infoCPU(_ *conn, b *infoText) error {
	if p, ok := readProcess(); ok {
		b.field("used_cpu_sys", fmt.Sprintf("%.6f", p.system.Seconds()))
		b.field("used_cpu_user", fmt.Sprintf("%.6f", p.user.Seconds()))
	}
	return nil
}

func infoCommands(c *conn, b *infoText) error {
	for _, name := range c.s.commandNames() {
		if calls, took := c.s.metrics.calls(c.s.table[name].index); calls > 0 {
			b.field("cmdstat_"+name, fmt.Sprintf("calls=%d,usec=%d,usec_per_call=%.2f", calls, took.Microseconds(), float64(took.Microseconds())/float64(calls)))
		}
	}
	return nil
}

func infoErrors(c *conn, b *infoText) error {
	for _, code := range errorCodes {
		if n := countOf(c.s.metrics.byError[code]); n > 0 {
			b.field("errorstat_"+code, fmt.Sprintf("count=%d", n))
		}
	}
	return nil
}

func infoCluster(_ *conn, b *infoText) error {
	b.field("cluster_enabled", 1) // redis-py's RedisCluster requires it
	return nil
}

func infoNodes(c *conn, b *infoText) error {
	for i, n := range c.s.nodes() {
		b.field(fmt.Sprint("node", i), fmt.Sprintf("id=%s,addr=%s,leader=%t,live=%t,self=%t", n.ID, n.Addr, n.Leader, n.Live, n.Self))
	}
	return nil
}

// infoKeyspace counts the keys of every namespace that is a Redis database.
func infoKeyspace(c *conn, b *infoText) error {
	view, err := c.s.sys.View(&c.request)
	if err != nil {
		return err
	}
	expires, left := map[string]int{}, map[string]time.Duration{}
	state.Leases(view, func(l state.Lease) bool {
		if l.Kind != lockcluster.RecordDocument { // the rest does not expire for Redis clients
			return true
		}
		if d := state.GetDocument(view, l.Namespace, l.Key); d != nil {
			expires[l.Namespace]++
			left[l.Namespace] += max(0, d.ArmedAt.Add(d.TTL).Sub(c.now))
		}
		return true
	})
	databases := map[int]string{}
	for _, ns := range state.Namespaces(view) {
		if db, ok := databaseOf(ns); ok && c.who.May(lockcluster.RoleViewer, ns) == nil {
			databases[db] = ns
		}
	}
	numbers := make([]int, 0, len(databases))
	for db := range databases {
		numbers = append(numbers, db)
	}
	slices.Sort(numbers)
	for _, db := range numbers {
		ns, keys := databases[db], 0
		for _, kind := range recordKinds {
			state.Keys(view, ns, kind, "", func(string) bool {
				keys++
				return true
			})
		}
		average := left[ns] / time.Duration(max(1, expires[ns]))
		b.field(fmt.Sprint("db", db), fmt.Sprintf("keys=%d,expires=%d,avg_ttl=%d", keys, expires[ns], average.Milliseconds()))
	}
	return nil
}

// databaseOf returns the Redis database that is a namespace, if there is one.
func databaseOf(namespace string) (db int, ok bool) {
	db, _ = strconv.Atoi(strings.TrimPrefix(namespace, "db"))
	return db, db < databasesMax && lockcluster.NamespaceOfDatabase(db) == namespace
}
