package bridge

import (
	"time"

	"github.com/lockcluster/lockcluster"
)

// migrationPrefix begins the names of the migration's settings.
const migrationPrefix = enhancedPrefix + "migration."

// Names of settings that the rules of this package speak of.
const (
	nameTimeout       = "locks.timeout"
	nameRetries       = "locks.retries"
	nameRetryHeld     = enhancedPrefix + "retries"
	nameEnabled       = enhancedPrefix + "enabled"
	nameBackend       = enhancedPrefix + "backend"
	nameRedis         = enhancedPrefix + "redis-addr"
	nameCompatibility = enhancedPrefix + "compatibility-mode"
	nameMetrics       = enhancedPrefix + "metrics"
	nameMode          = migrationPrefix + "mode"
	nameActive        = migrationPrefix + "active-system"
	namePercentage    = migrationPrefix + "traffic-percentage"
	nameCanary        = migrationPrefix + "canary-criteria"
	nameValidation    = migrationPrefix + "validation-mode"
	nameCompare       = migrationPrefix + "validation-enabled"
	nameLogging       = migrationPrefix + "comparison-logging"
	nameFallback      = migrationPrefix + "fallback-enabled"
	nameHealthCheck   = migrationPrefix + "health-check-enabled"
	nameAutomatic     = migrationPrefix + "automatic-rollback"
	nameThreshold     = migrationPrefix + "rollback-threshold"
	nameWindow        = migrationPrefix + "rollback-window"
	nameMinSamples    = migrationPrefix + "rollback-min-samples"
	nameInterval      = migrationPrefix + "rollback-check-interval"
	nameCooldown      = migrationPrefix + "rollback-cooldown"
	nameP95           = migrationPrefix + "rollback-p95-ratio"
	nameMinTime       = migrationPrefix + "switch-criteria.min-validation-time"
	nameMinOperations = migrationPrefix + "switch-criteria.min-successful-operations"
	nameMaxErrors     = migrationPrefix + "switch-criteria.max-error-rate"
	nameNoDivergence  = migrationPrefix + "switch-criteria.no-divergence"
)

const (
	textTrue  = "true"
	textFalse = "false"
)

// The choices of backend, mode and active system.
const (
	backendRaft   = "raft"
	backendBoltDB = "boltdb"
	backendRedis  = "redis"

	modeLegacy    = "legacy"
	modeShadow    = "shadow"
	modeGradual   = "gradual"
	modeBlueGreen = "blue-green"
	modeEnhanced  = "enhanced"
)

// retriesMax and countMax bound what is counted.
const (
	retriesMax = 1000
	countMax   = 1 << 40
)

// registry is every setting. The order is that of "config mapping".
var registry = []Setting{
	{
		Name: nameTimeout, Kind: KindDuration, Default: "30s", positive: true, least: 100 * time.Millisecond,
		Aliases: []string{enhancedPrefix + "default-timeout"},
		env:     []string{"ATLANTIS_LOCK_TIMEOUT", envOf(enhancedPrefix + "default-timeout")}, envOnly: true,
		Part: "acquire timeout", Meaning: "how long a node tries to decide an acquire; Redis clients are answered sooner, gRPC clients may ask again; never how long a lock lives",
	},
	{
		Name: nameRetries, Kind: KindInt, Default: "3", max: retriesMax,
		env: []string{"ATLANTIS_LOCK_RETRIES"}, envOnly: true,
		Part: "acquire retries", Meaning: "how often an acquire that was not decided gets locks.timeout again; with enhanced-locking.retries, also how often a held lock is retried",
	},
	{
		Name: nameEnabled, Kind: KindBool, Default: textFalse,
		env:  []string{"ATLANTIS_FEATURE_ENHANCEDLOCKING"},
		Part: "migration mode", Meaning: "false, when it is set: mode legacy, whatever else is set (the emergency rollback); not set: the mode counts",
	},
	{
		Name: nameBackend, Kind: KindChoice, Default: backendRaft, Choices: []string{backendRaft, backendBoltDB, backendRedis},
		NodeOnly: true,
		Part:     "enhanced system", Meaning: "where the enhanced system keeps its locks: raft is the cluster itself, boltdb a file of a single node, redis a Redis; no effect while enhanced-locking.enabled is false",
	},
	{
		Name: nameRedis, Kind: KindURL, NodeOnly: true,
		Part: "enhanced system", Meaning: "the Redis of backend redis: host:port, or a URL with user, password, TLS and database as for --legacy-redis; it is never shown",
	},
	{
		Name: nameCompatibility, Kind: KindBool, Default: textTrue,
		env:      []string{"ATLANTIS_FEATURE_LEGACYCOMPATIBILITY"},
		NoEffect: "Atlantis's own calls, formats and answers are always kept",
		Part:     "unchanged API", Meaning: "Atlantis works unchanged",
	},
	feature("priority-queue", false, "", "a request may wait for a lock, and gets it by priority and in turn", string(lockcluster.FeaturePriorities)),
	feature("deadlock-detection", false, "", "of requests that would wait for each other for ever one is cancelled", string(lockcluster.FeatureDeadlocks)),
	{
		Name: lockcluster.DeadlockPolicySetting, Kind: KindChoice, Default: string(lockcluster.DeadlockNewest),
		Choices: []string{string(lockcluster.DeadlockNewest), string(lockcluster.DeadlockLowestPriority), string(lockcluster.DeadlockOldest)},
		Part:    "deadlock policy", Meaning: "which waiting request of a deadlock is cancelled; a lock that is held is never touched",
	},
	{
		Name: nameRetryHeld, Kind: KindBool, Default: textFalse,
		env:  []string{"ATLANTIS_FEATURE_RETRYMECHANISM"},
		Part: "acquire retries", Meaning: "\"locks acquire\" and the Go LegacyAdapter retry a held lock with backoff, within locks.retries and locks.timeout",
	},
	feature("metrics", true, "", "both systems are measured and compared; automatic rollback needs it", FeatureMetrics),

	{
		Name: nameMode, Kind: KindChoice, Choices: []string{modeLegacy, modeShadow, modeGradual, modeBlueGreen, modeEnhanced},
		synonyms: map[string]string{"canary": modeGradual, "bluegreen": modeBlueGreen},
		Part:     "cluster mode", Meaning: "how the two systems share the work; not set: legacy where a legacy system is attached, else enhanced",
	},
	{
		Name: nameActive, Kind: KindChoice, Default: modeLegacy, Choices: []string{modeLegacy, modeEnhanced},
		Part: "cluster switch", Meaning: "the system that decides in mode blue-green; a change is a switch of the whole cluster",
	},
	{
		Name: namePercentage, Kind: KindPercent, Default: "0",
		Aliases: []string{migrationPrefix + "percentage"},
		Part:    "migration percentage", Meaning: "share of the lock keys that go to the enhanced system in mode gradual; a held lock stays where it is",
	},
	{
		Name: nameCanary, Kind: KindCanary, Default: "[]",
		Part: "canary rules", Meaning: "locks that go to the enhanced system in mode gradual: a list of project-name, workspace, user-group; exact names",
	},
	{
		Name: nameValidation, Kind: KindBool, Default: textFalse,
		Part: "migration mode", Meaning: "true is mode shadow, where no mode is set",
	},
	{
		Name: nameCompare, Kind: KindBool, Default: textTrue,
		Part: "shadow comparison", Meaning: "in mode shadow the answers of both systems are compared; false: the enhanced system only repeats the operations",
	},
	{
		Name: nameLogging, Kind: KindBool, Default: textTrue,
		Part: "shadow log", Meaning: "in mode shadow every difference is kept with both answers; false: differences are only counted",
	},
	{
		Name: nameFallback, Kind: KindBool, Default: textTrue,
		Part: "rollback permission", Meaning: "automatic rollback may be used; a fallback for a single operation would grant a lock twice and does not exist",
	},
	{
		Name: nameHealthCheck, Kind: KindBool, Default: textTrue,
		Part: "health check", Meaning: "a switch to the enhanced system is refused while the rollback threshold or p95 ratio is exceeded",
	},
	{
		Name: nameAutomatic, Kind: KindBool, Default: textFalse,
		Aliases: []string{migrationPrefix + "auto-rollback", migrationPrefix + "rollback.enabled"},
		Part:    "rollback controller", Meaning: "too many errors of the enhanced system switch the cluster back to legacy, once; then an operator decides",
	},
	{
		Name: nameThreshold, Kind: KindRatio, Default: "0.05", min: 1e-6, max: 1,
		Aliases: []string{migrationPrefix + "rollback.triggers.error-rate"},
		Part:    "rollback threshold", Meaning: "error ratio of the enhanced system, over the window, above which it rolls back: 0.05 is 5 %",
	},
	{
		Name: nameWindow, Kind: KindDuration, Default: "1m", least: 4 * time.Second, most: 10 * time.Minute,
		Part: "rollback window", Meaning: "the time over which errors and latency are measured",
	},
	{
		Name: nameMinSamples, Kind: KindInt, Default: "50", min: 1, max: countMax,
		Part: "rollback minimum sample", Meaning: "calls that the window must hold before anything is concluded from it",
	},
	{
		Name: nameInterval, Kind: KindDuration, Default: "10s", least: 100 * time.Millisecond, most: 10 * time.Minute,
		Aliases: []string{migrationPrefix + "health-check-interval"},
		Part:    "rollback check interval", Meaning: "time between two looks at the window",
	},
	{
		Name: nameCooldown, Kind: KindDuration, Default: "5m",
		Aliases: []string{migrationPrefix + "rollback.cooldown"},
		Part:    "rollback cooldown", Meaning: "time after a rollback in which the controller does not act",
	},
	{
		Name: nameP95, Kind: KindFactor, Default: "0",
		Aliases: []string{migrationPrefix + "rollback.triggers.latency-increase"},
		Part:    "rollback p95 ratio", Meaning: "p95 latency of the enhanced system over the legacy one's above which it rolls back; 0: latency is not checked",
	},
	{
		Name: nameMinTime, Kind: KindDuration, Default: "0s",
		Part: "switch criteria", Meaning: "a switch to enhanced needs shadow mode to have run that long; 0: not asked",
	},
	{
		Name: nameMinOperations, Kind: KindInt, Default: "0", max: countMax,
		Part: "switch criteria", Meaning: "a switch to enhanced needs that many operations that both systems have answered; 0: not asked",
	},
	{
		Name: nameMaxErrors, Kind: KindRatio, Default: "1", max: 1,
		Part: "switch criteria", Meaning: "a switch to enhanced is refused above that error ratio of it; 1: not asked",
	},
	{
		Name: nameNoDivergence, Kind: KindBool, Default: textTrue,
		Part: "switch criteria", Meaning: "a switch to enhanced is refused while a difference between the systems is not explained; in mode shadow always",
	},

	flag(string(lockcluster.FeatureTimeouts), false, "", "leases that are extended, and sessions that end with their client"),
	flag(string(lockcluster.FeatureBatches), false, "", "several locks at once, all or none"),
	flag(string(lockcluster.FeatureAsync), false, "", "an acquire that answers with a ticket, to be looked up later"),
	flag(string(lockcluster.FeatureEvents), false, "", "lock events are kept, to be followed"),
	flag(FeatureHealth, true, "", "each node watches the legacy system, and the comparison says what is wrong with the enhanced one"),
	flag(FeatureDebug, false, "", "each node serves /debug/pprof/ and /debug/goroutines on its HTTP address"),
	flag("redis-backend", false, "it is "+nameBackend+", which can be redis",
		"the enhanced system in a Redis"),
}
