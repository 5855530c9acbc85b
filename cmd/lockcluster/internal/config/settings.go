package config

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

// Server is what one node is told, after all sources are merged.
type Server struct {
	NodeID  string
	DataDir string

	// The addresses the node listens on.
	RaftAddr string
	GRPCAddr string
	HTTPAddr string
	RESPAddr string
	// The addresses others reach it at; see [Server.Complete].
	RaftAdvertise string
	GRPCAdvertise string
	HTTPAdvertise string
	RESPAdvertise string

	InitialCluster  string // n1=host:port,n2=host:port
	Join            string // gRPC endpoints, separated by commas
	LogStore        string
	SendEarly       bool
	ElectionTimeout time.Duration

	ClusterKeyFile string
	TLSCertFile    string
	TLSKeyFile     string
	TLSNames       string // separated by commas
	OpenMetrics    bool

	Insecure         bool
	RESPUsername     string
	RESPPasswordFile string

	// How the Redis server answers, see package compat/resp.
	ExactRepoMatch    bool
	RedactCredentials bool

	// The legacy system, in Atlantis's own format; see package backends.
	LegacyBoltDB string // file, on this node
	LegacyAttach string // own or follow; only with LegacyBoltDB
	LegacyRedis  string // URL; may hold a password

	LogFormat string
	LogLevel  string

	// Settings are the blocks "locks" and "enhanced-locking": what a new cluster
	// begins with. Later the cluster's own, replicated ones count.
	Settings bridge.Values
	// BackendIgnored is set by [Server.Complete] if it has removed the backend; see [bridge.Values.For].
	BackendIgnored bool
}

// flags sets s to the defaults, and returns every setting of a node as a flag that
// changes s. The order is that of the help text.
func (s *Server) flags() *pflag.FlagSet {
	fs := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	fs.SortFlags = false
	fs.StringVar(&s.NodeID, "node-id", "", "permanent ID of this node")
	fs.StringVar(&s.DataDir, "data-dir", "", "data directory; created if missing")
	fs.StringVar(&s.InitialCluster, initialCluster, "", "`list` of a new cluster's nodes and Raft addresses, identical on each; all must run to bootstrap: n1=host:port,n2=host:port")
	fs.StringVar(&s.Join, "join", "", "gRPC `addresses` of a running cluster to join")
	fs.StringVar(&s.RaftAddr, "raft-addr", "127.0.0.1:7000", "`host:port` to listen on for the other nodes' Raft")
	fs.StringVar(&s.GRPCAddr, "grpc-addr", "127.0.0.1:7100", "`host:port` to listen on for gRPC: clients and forwarded requests")
	fs.StringVar(&s.HTTPAddr, "http-addr", "127.0.0.1:7200", "`host:port` to listen on for the console, the HTTP API, /metrics, /livez and /readyz")
	fs.StringVar(&s.RESPAddr, "resp-addr", "127.0.0.1:7300", "`host:port` to listen on for the Redis protocol")
	fs.StringVar(&s.RaftAdvertise, "raft-advertise", "", "`host:port` other nodes dial for Raft, if it differs from --raft-addr")
	fs.StringVar(&s.GRPCAdvertise, "grpc-advertise", "", "`host:port` others dial for gRPC, if it differs from --grpc-addr")
	fs.StringVar(&s.HTTPAdvertise, "http-advertise", "", "`host:port` others use for HTTP, if it differs from --http-addr")
	fs.StringVar(&s.RESPAdvertise, "resp-advertise", "", "`host:port` cluster-mode Redis clients are sent to, if it differs from --resp-addr")
	fs.StringVar(&s.LogStore, "log-store", "wal", "Raft log store: wal or boltdb; fixed at the first start")
	fs.BoolVar(&s.SendEarly, "send-early", true, "as leader, replicate a lone entry while writing it to disk; false adds a disk write to a single client's latency")
	fs.DurationVar(&s.ElectionTimeout, "election-timeout", cluster.ElectionTimeout, "time without contact with the leader before an election; the same on each node")
	fs.StringVar(&s.ClusterKeyFile, "cluster-key-file", "", "`file` with the cluster key (\"lockcluster keygen\"), the same on each node; enables TLS and authentication")
	fs.StringVar(&s.TLSCertFile, "tls-cert-file", "", "server certificate `file` (PEM) with its chain; by default the cluster issues its own (\"lockcluster tls ca\")")
	fs.StringVar(&s.TLSKeyFile, "tls-key-file", "", "private key `file` (PEM) of --tls-cert-file")
	fs.StringVar(&s.TLSNames, "tls-names", "", "additional DNS names and IP addresses for this node's certificate, such as a load balancer's")
	fs.BoolVar(&s.OpenMetrics, "open-metrics", false, "serve /metrics without authentication, even with a cluster key")
	fs.StringVar(&s.RESPUsername, "resp-username", "", "user name that Redis clients must give; needs --resp-password-file")
	fs.StringVar(&s.RESPPasswordFile, "resp-password-file", "", "`file` with the password that Redis clients must give, where there is no cluster key")
	fs.BoolVar(&s.Insecure, "insecure", false, "listen beyond loopback without TLS and authentication; with a cluster key, also accept such connections during the rollout")
	fs.BoolVar(&s.ExactRepoMatch, "exact-repo-match", true, "match repository names exactly, not by prefix, when releasing a pull request's locks")
	fs.BoolVar(&s.RedactCredentials, "redact-stored-credentials", false, "strip user names and tokens from URLs in what Redis clients store through this node; \"import\" has --redact-credentials")
	fs.StringVar(&s.LegacyBoltDB, "legacy-boltdb", "", "Atlantis's own `file` atlantis.db on this node, as the legacy system; on one node of the cluster")
	fs.StringVar(&s.LegacyAttach, "legacy-attach", "", "how --legacy-boltdb is used: own (serve it alone) or follow (read it while an Atlantis has it) (default own)")
	fs.StringVar(&s.LegacyRedis, "legacy-redis", "", "`URL` of Atlantis's Redis as the legacy system, the same on each node; with a password, prefer LOCKCLUSTER_LEGACY_REDIS")
	fs.StringVar(&s.LogFormat, "log-format", "json", "log format: json or text")
	fs.StringVar(&s.LogLevel, "log-level", "info", "lowest level that is logged: debug, info, warn or error")
	fs.VisitAll(func(f *pflag.Flag) { f.Value = checked{f.Value, checks[f.Name]} })
	return fs
}

// known is every setting of a node with its default. It is for looking up: its values are not changed.
var known = new(Server).flags()

// initialCluster is the setting that a file may also have as a mapping of id to address.
const initialCluster = "initial-cluster"

// lists are the settings of text separated by commas that a file may also have as a list.
var lists = []string{initialCluster, "join", "tls-names"}

// DefaultGRPCAddr is where a node serves gRPC if it was not told otherwise.
func DefaultGRPCAddr() string { return known.Lookup("grpc-addr").DefValue }

// sections are the settings that a file may also have in a section.
var sections = map[string][]string{
	"compat": {"exact-repo-match", "redact-stored-credentials"},
}

func settingNames() (names []string) {
	known.VisitAll(func(s *pflag.Flag) { names = append(names, s.Name) })
	return names
}

// flagConfig names the configuration file itself; it is no setting.
const flagConfig = "config"

// AddFlags adds every setting, and --config, to fs.
func AddFlags(fs *pflag.FlagSet) {
	fs.SortFlags = false
	fs.String(flagConfig, "", "YAML `file` with any of these settings (LOCKCLUSTER_CONFIG)")
	fs.AddFlagSet(new(Server).flags())
	bridge.AddFlags(fs)
}
