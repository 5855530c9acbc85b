package archtest

// Module is the path in front of all our packages.
const Module = "github.com/lockcluster/lockcluster"

// Rule says what the packages under one path may import. Paths are relative
// to the module: "" is the root package, "fsm" that package alone, and
// "fsm/..." everything below it, but not itself.
type Rule struct {
	Why string // one line for whoever breaks the rule
	// Ours lists our packages that may be imported, in the notation above.
	// "any" allows all.
	Ours []string
	// Third lists the prefixes of modules of others that may be imported; nil
	// allows all, an empty list none.
	Third []string
	// Alone holds the package to both lists with all that a program links by importing
	// it, not only with its own imports.
	Alone bool
	// Pure packages decide what every node decides alike: see pureImports and
	// pureCalls for what they may not touch.
	Pure bool
}

const anyOfOurs = "any"

// Rules maps each part of the tree to its rule. The longest matching path
// wins. A package that no rule covers fails the test: a new top-level folder
// needs a reason, and its place in the picture.
var Rules = map[string]Rule{
	"": {
		Why:   "the vocabulary is values only",
		Third: []string{},
		Pure:  true,
	},

	"fsm/command": {
		Why:   "the table of request types, with their form in the log",
		Ours:  []string{"", "fsm/command/..."},
		Third: []string{"google.golang.org/protobuf"},
		Pure:  true,
	},
	"fsm/command/...": {
		Why:   "generated messages of the log; no server may share them",
		Third: []string{"google.golang.org/protobuf"},
		Pure:  true,
	},
	"fsm/state": {
		Why:   "the lock rules over a transactional store; answers are kept in the log's form",
		Ours:  []string{"", "fsm/command", "fsm/state/..."},
		Third: []string{"google.golang.org/protobuf", "github.com/tidwall/btree"},
		Pure:  true,
	},
	"fsm/state/...": {
		Why:   "records and indexes of the lock rules",
		Ours:  []string{"", "fsm/state/..."},
		Third: []string{"google.golang.org/protobuf", "github.com/tidwall/btree"},
		Pure:  true,
	},
	"fsm": {
		Why:   "the bridge from raft's log to the rules",
		Ours:  []string{"", "fsm/..."},
		Third: []string{"google.golang.org/protobuf", "github.com/hashicorp/raft"},
		Pure:  true,
	},
	"fsm/...": {
		Why:   "parts of the state machine",
		Ours:  []string{"", "fsm/..."},
		Third: []string{"google.golang.org/protobuf", "github.com/hashicorp/raft", "github.com/tidwall/btree"},
		Pure:  true,
	},

	"auth": {
		Why:   "who may do what, for every server and for the command line",
		Ours:  []string{"", "fsm/command", "internal/plainport", "internal/userfile"},
		Third: []string{},
	},

	"auth/audit": {
		Why:   "keeps who has changed what, as the log says",
		Ours:  []string{"", "fsm/command", "internal/diskspace"},
		Third: []string{"github.com/prometheus/client_golang"},
	},

	"cluster": {
		Why:  "a raft node depends on no server and no legacy system",
		Ours: []string{"", "fsm", "fsm/...", "cluster/...", "internal/..."},
	},
	"cluster/halt": {
		Why:   "why a node stops, and with which exit code; all parts of the node use it",
		Ours:  []string{},
		Third: []string{},
	},
	"cluster/storage": {
		Why:  "what a node keeps on its disk: raft's interfaces, but no node and no lock rules",
		Ours: []string{"cluster/halt", "fsm/command", "internal/..."},
	},
	"cluster/transport": {
		Why:  "the connections between rafts: no node and no lock rules",
		Ours: []string{"internal/..."},
	},
	"cluster/...": {
		Why:  "parts of the raft node and its test harness",
		Ours: []string{"", "fsm", "fsm/...", "cluster", "cluster/...", "internal/..."},
	},

	// The exception: to read or write an Atlantis's store one needs Atlantis's
	// model, and it belongs to compat alone. So backends and migration may import
	// compat (the model, not the servers below it), and compat may never import
	// them.
	"backends": {
		Why:  "a lock system is the rules over a store in Atlantis's format, never a cluster; of compat only the model",
		Ours: []string{"", "fsm/command", "fsm/state", "compat", "backends/...", "internal/..."},
	},
	"backends/boltdb": {
		Why:  "keeps records in Atlantis's format; knows neither the lock rules nor another store",
		Ours: []string{"", "compat", "backends/internal/store", "internal/..."},
	},
	"backends/redis": {
		Why:  "keeps records in Atlantis's format; knows neither the lock rules nor another store",
		Ours: []string{"", "compat", "backends/internal/store", "internal/..."},
	},
	"backends/internal/store": {
		Why:   "what the lock rules and a store of records exchange: values and an interface",
		Ours:  []string{""},
		Third: []string{},
	},
	"backends/...": {
		Why:  "a lock system is the rules over a store in Atlantis's format, never a cluster; of compat only the model",
		Ours: []string{"", "fsm/command", "fsm/state", "compat", "backends", "backends/...", "internal/..."},
	},

	"migration": {
		Why:  "the migration between two systems; of compat only the model",
		Ours: []string{"", "fsm", "fsm/...", "backends", "backends/...", "compat", "migration/...", "internal/..."},
	},
	"migration/...": {
		Why:  "the migration between two systems; of compat only the model",
		Ours: []string{"", "fsm", "fsm/...", "backends", "backends/...", "compat", "compat/bridge", "compat/health", "migration", "migration/...", "internal/..."},
	},

	"compat": {
		Why:  "Atlantis's view; declares the interfaces it needs",
		Ours: []string{"", "fsm/state", "internal/..."},
	},
	"compat/...": {
		Why:  "a server declares what it needs; it depends on no other server, no cluster and no migration",
		Ours: []string{"", "fsm/state", "auth", "compat", "compat/...", "internal/..."},
	},
	"compat/resp": {
		Why:  "a server declares what it needs; it depends on no other server, no cluster and no migration",
		Ours: []string{"", "fsm/command", "fsm/state", "auth", "compat", "compat/...", "internal/..."},
	},
	"compat/health": {
		Why:  "counts requests by the names in their table; it depends on no server, no cluster and no migration",
		Ours: []string{"", "fsm/command", "fsm/state", "internal/..."},
	},
	"compat/locking": {
		Why:  "the Go API of locks: a client of a cluster, like any other program",
		Ours: []string{"", "compat", "compat/bridge", "rpc/client"},
	},
	"rpc": {
		Why:  "a server declares what it needs; of compat it may use the sanitizing helpers, of the client its deprecated names",
		Ours: []string{"", "fsm/command", "fsm/state", "auth", "compat", "rpc/client", "rpc/internal/wire", "rpc/lockcluster/v1", "internal/..."},
	},
	"rpc/console": {
		Why:  "the web UI shows what its node gives it, and otherwise is a client like the command line",
		Ours: []string{"", "agent", "auth", "internal/httpjson", "migration/controller", "rpc/client"},
	},
	"rpc/client": {
		Why:   "the Go client is usable without the server: a program that imports it links no more than this",
		Ours:  []string{"", "fsm/command", "fsm/command/logpb", "rpc/internal/wire", "rpc/lockcluster/v1", "internal/requestid", "internal/userfile"},
		Third: []string{"google.golang.org/grpc", "google.golang.org/protobuf", "google.golang.org/genproto/googleapis/rpc", "golang.org/x"},
		Alone: true,
	},
	"rpc/internal/wire": {
		Why:   "what the server, the client and the calls between nodes share",
		Ours:  []string{"", "fsm/command", "rpc/lockcluster/v1"},
		Third: []string{"google.golang.org/grpc", "google.golang.org/protobuf"},
	},
	"rpc/internal/rpctest": {
		Why:  "servers over a small system, for the tests of server and client",
		Ours: []string{"", "fsm/command", "fsm/state", "rpc", "rpc/client", "internal/tickets"},
	},
	"rpc/lockcluster/v1": {
		Why:   "generated messages and services of the API",
		Third: []string{"google.golang.org/grpc", "google.golang.org/protobuf"},
	},

	"agent": {
		Why:  "the agent is a client of the cluster; of compat only the model",
		Ours: []string{"", "compat", "rpc/client", "agent/...", "internal/..."},
	},
	"agent/internal/rules": {
		Why:   "the owner's decisions, which the simulation replays",
		Ours:  []string{"", "compat", "agent/internal/forge", "agent/internal/ledger"},
		Third: []string{},
		Pure:  true,
	},
	"agent/...": {
		Why:  "the agent is a client of the cluster; of compat only the model",
		Ours: []string{"", "compat", "rpc/client", "agent/...", "internal/..."},
	},

	"internal/...": {
		Why:  "leaf helpers serve every layer, so they depend on none",
		Ours: []string{"", "internal/..."},
	},
	"internal/foreign": {
		Why:   "which keys of a shared Redis are not ours, for the stores, the import and the controller",
		Ours:  []string{"", "compat"},
		Third: []string{},
	},
	// Two helpers do for every system that runs the lock rules what the rules cannot: they
	// have a clock and goroutines.
	"internal/leases": {
		Why:   "ends leases by the clock, for a raft node and for an embedded system",
		Ours:  []string{"", "fsm/command", "fsm/state"},
		Third: []string{},
	},
	"internal/tickets": {
		Why:   "waits for the end of waiting requests, at a raft node and at an embedded system",
		Ours:  []string{"", "fsm/state"},
		Third: []string{},
	},
	"internal/refusal": {
		Why:   "what every Redis server of ours tells Atlantis about a lock that it cannot have",
		Ours:  []string{"", "compat"},
		Third: []string{},
		Pure:  true,
	},
	"internal/pullstatus": {
		Why:   "which plans Atlantis may apply, decided alike by the Redis server and by clients",
		Ours:  []string{"", "compat"},
		Third: []string{},
		Pure:  true,
	},
	// Two helpers test the whole: one replays the log beside the rules, one
	// drives real nodes as a client does.
	"internal/history": {
		Why:  "decides from recorded calls and the log whether the promises were kept",
		Ours: []string{"", "fsm", "fsm/...", "internal/..."},
	},
	"internal/e2e": {
		Why:  "starts real node processes, is their client, and reads their stores past them",
		Ours: []string{"", "fsm", "fsm/...", "auth", "compat", "migration", "migration/controller", "rpc/client", "internal/..."},
	},
	"cmd/...": {
		Why:  "the only place that knows all parts",
		Ours: []string{anyOfOurs},
	},
	"deploy/...": {
		Why:  "tests of what is deployed",
		Ours: []string{"internal/..."},
	},
}

// pureImports are the standard packages (with everything below them) that a
// pure package may not import: each is a way to another answer on another
// node.
var pureImports = []string{
	"crypto/rand", "io/fs", "io/ioutil", "log", "math/rand", "net", "os",
	"path/filepath", "runtime", "syscall", "testing",
}

// pureImportsAllowed are exceptions to pureImports.
var pureImportsAllowed = []string{"net/netip", "net/url"}

// pureCalls are the functions that a pure package may not use, by import path.
var pureCalls = map[string][]string{
	"time": {"Now", "Since", "Until", "After", "AfterFunc", "Tick", "NewTicker", "NewTimer", "Sleep"},
}
