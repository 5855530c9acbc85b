package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// debianPython is the Python for which Debian has a package of redis-py.
const debianPython = "/usr/bin/python3"

// debianNode tells any Node.js where Debian's packages are.
const debianNode = "NODE_PATH=/usr/share/nodejs"

// redisPyScript does with redis-py what its users do, at the port it is given.
const redisPyScript = `
import sys, redis
r = redis.Redis(port=int(sys.argv[1]))

# A pipeline is a transaction unless one says otherwise.
assert r.pipeline().set("a", 1).get("a").delete("a", "b").execute() == [True, b"1", 1]
lock = r.lock("lock", timeout=100)
assert lock.acquire(blocking=False) and not r.lock("lock").acquire(blocking=False)
lock.extend(100)
lock.reacquire()
lock.release()
assert not r.exists("lock")

def count(pipe):
    n = int(pipe.get("n") or 0)
    if n == 0:
        r.set("n", 5)  # somebody else is quicker
    pipe.multi()
    pipe.set("n", n + 1)
assert r.transaction(count, "n") == [True] and r.get("n") == b"6"

cluster = redis.RedisCluster(host="127.0.0.1", port=int(sys.argv[1]))
assert cluster.pipeline().set("a", 1).set("b", 2).set("c", 3).execute() == [True] * 3
assert cluster.get("a") == b"1" and set(cluster.scan_iter()) == {b"a", b"b", b"c", b"n"}
assert cluster.delete("a", "b", "c") == 3
with cluster.lock("lock", timeout=100):
    assert not r.lock("lock").acquire(blocking=False)

# What is too much for one transaction changes nothing, instead of a part.
pipe = r.pipeline()
for i in range(20000):
    pipe.set("k%d" % i, "v")
try:
    pipe.execute()
    raise SystemExit("20,000 keys in one transaction")
except redis.exceptions.ExecAbortError:
    assert r.dbsize() == 1
for first in range(0, 20000, 5000):
    pipe = r.pipeline()
    for i in range(first, first + 5000):
        pipe.set("k%d" % i, "v")
    assert pipe.execute() == [True] * 5000
`

// nodeRedisScript does the same with node-redis, and leaves nothing behind.
const nodeRedisScript = `
const assert = require("assert");
(async () => {
	const r = require("redis").createClient({ socket: { port: Number(process.argv[1]) } });
	await r.connect();
	assert.deepEqual(await r.multi().set("a", "1").get("a").del("a").exec(), ["OK", "1", 1]);
	assert.equal(await r.set("lock", "me", { NX: true, PX: 100000 }), "OK");
	assert.equal(await r.set("lock", "you", { NX: true, PX: 100000 }), null);
	const script = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
	assert.equal(await r.eval(script, { keys: ["lock"], arguments: ["you"] }), 0);
	assert.equal(await r.eval(script, { keys: ["lock"], arguments: ["me"] }), 1);
	let found = 0;
	for await (const keys of r.scanIterator({ MATCH: "k1*", COUNT: 1000 })) found += [keys].flat().length;
	assert.equal(found, 11111);
	await assert.rejects(r.hSet("h", "f", "v"), /unknown command|not supported/i);
	await r.quit();
})().catch((e) => { console.error(e); process.exit(1); });
`

// The usual Redis clients and tools work with a node as with a Redis.
func TestRedisClients(t *testing.T) {
	testutil.Long(t)
	for program, pkg := range map[string]string{"redis-cli": "redis-tools", "prometheus-redis-exporter": "prometheus-redis-exporter"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("SKIPPED: no %s on this machine; make test installs it (apt-get install %s)", program, pkg)
		}
	}
	if out, err := exec.Command(debianPython, "-c", "import redis").CombinedOutput(); err != nil {
		t.Skipf("SKIPPED: %s cannot import redis: %s; make test installs it (apt-get install python3-redis)", debianPython, out)
	}
	if out, err := exec.Command("env", debianNode, "node", "-e", `require("redis")`).CombinedOutput(); err != nil {
		t.Skipf("SKIPPED: Node.js cannot load redis: %s; make test installs it (apt-get install node-redis)", out)
	}
	nodes := newNodeReader(t, func(string) string { return "127.0.0.1" })
	nodes.startNodes(t)
	addr := nodes.perNode["n2"]["LOCKCLUSTER_RESP_ADDR"]
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	run := func(program string, arguments ...string) string {
		t.Helper()
		// --bigkeys makes 40,000 linearizable reads, one after the other.
		ctx, cancel := context.WithTimeout(t.Context(), 10*commandTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, program, arguments...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
		return string(out)
	}
	run(debianPython, "-c", redisPyScript, port)
	run("env", debianNode, "node", "-e", nodeRedisScript, port)
	if out := run("redis-cli", "-p", port, "--bigkeys"); !strings.Contains(out, "Sampled 20001 keys") || !strings.Contains(out, "20001 strings with 20001 bytes") {
		t.Errorf("--bigkeys: %s", out)
	}
	// It never ends by itself: keys, memory, clients, blocked, requests, connections.
	out := run("bash", "-c", "stdbuf -oL redis-cli -p "+port+" --stat -i 0.1 | head -n 4")
	if !regexp.MustCompile(`\n20001 +[0-9.]+M +1 +0 +[0-9]+ \(\+0\) +[0-9]+ +\n`).MatchString(out) {
		t.Errorf("--stat: %s", out)
	}
	figures := scrapeExporter(t, addr)
	for _, want := range []string{
		"redis_up 1", `redis_db_keys{db="db0"} 20001`, "redis_connected_clients 1", `redis_commands_total{cmd="exec"}`, "redis_memory_used_bytes ", "redis_connections_received_total ",
		`redis_exporter_last_scrape_error{err=""} 0`, `tcp_port="` + port + `"`,
	} {
		if !strings.Contains(figures, want) {
			t.Errorf("the exporter has no %s in\n%s", want, figures)
		}
	}
	deleted := 0
	for _, line := range strings.Fields(run("bash", "-c", fmt.Sprintf("redis-cli -p %[1]s --scan | xargs redis-cli -p %[1]s del", port))) {
		var n int
		if _, err := fmt.Sscan(line, &n); err != nil {
			t.Fatalf("del: %s", line)
		}
		deleted += n
	}
	if left := strings.TrimSpace(run("redis-cli", "-p", port, "dbsize")); deleted != 20001 || left != "0" {
		t.Errorf("%d keys were deleted, %s are left", deleted, left)
	}
}

// scrapeExporter returns what the Prometheus exporter for Redis makes of a node.
func scrapeExporter(t *testing.T, redis string) (figures string) {
	t.Helper()
	listen := testutil.FreeAddr(t)
	cmd := exec.Command("prometheus-redis-exporter", "-redis.addr", "redis://"+redis, "-web.listen-address", listen)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	testutil.WaitFor(t, startTimeout, func() error {
		res, err := http.Get("http://" + listen + "/metrics")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		b, err := io.ReadAll(res.Body)
		figures = string(b)
		return err
	})
	return figures
}

// A transaction is carried out as a whole, or refused before anything is changed, whichever
// system decides about the locks.
func TestTransactionsInEveryMode(t *testing.T) {
	if _, err := exec.LookPath("redis-cli"); err != nil {
		t.Skip("SKIPPED: no redis-cli on this machine; make test installs it (apt-get install redis-tools)")
	}
	file := filepath.Join(t.TempDir(), "atlantis.db")
	copyFile(t, filepath.Join(fixtures, "atlantis-0.47.1.db"), file)
	d := startDev(t, "--base-port", freeBasePort(t, 3), "--legacy-boltdb", file)
	redis := func(node devNode, commands ...string) string {
		t.Helper()
		_, port, _ := net.SplitHostPort(node.RESPAddr)
		ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, "redis-cli", "-p", port)
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("redis-cli: %v\n%s", err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	for _, mode := range []string{"legacy", "shadow", "gradual", "blue-green"} {
		if mode != "legacy" { // dev begins with it
			d.do(t, "cluster", "mode", mode).want(t, 0, mode)
		}
		for _, node := range d.Nodes {
			key := mode + "-" + node.ID
			if got := redis(node, "watch "+key, "multi", "set "+key+" v", "get "+key, "exec", "get "+key); got != "OK OK QUEUED QUEUED OK v v" {
				t.Errorf("mode %s, node %s: %s", mode, node.ID, got)
			}
			if got := redis(node, "watch "+key, "set "+key+" w", "multi", "del "+key, "exec", "get "+key); got != "OK OK OK QUEUED w" {
				t.Errorf("mode %s, node %s: after a change of what was watched: %s", mode, node.ID, got)
			}
			// Atlantis's own stores keep no time to live.
			got := redis(node, "multi", "del "+key, "set "+key+"-2 v ex 100", "exec", "exists "+key+" "+key+"-2")
			if mode == "gradual" && strings.HasSuffix(got, " 1 OK 1") { // the enhanced system has this one
				continue
			}
			if !strings.Contains(got, "EXECABORT Transaction discarded because of: ") || !strings.HasSuffix(got, " 1") {
				t.Errorf("mode %s, node %s: what cannot be done: %s", mode, node.ID, got)
			}
		}
	}
}
