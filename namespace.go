package lockcluster

import "strings"

// agentSuffix contains a character that no other namespace may have.
const agentSuffix = "+agent"

// AgentNamespace returns the namespace in which the agents that serve namespace ns keep their
// bookkeeping. It holds documents only. The replicated log decides about it in every mode; it is
// absent from listings and exports. Access takes at least [RoleClient] in ns.
//
// A [Txn] in it may contain requests for ns, which makes them conditional on the bookkeeping. Such a
// transaction fails with [ErrRefused] unless the enhanced system decides all of ns.
func AgentNamespace(ns string) string { return ns + agentSuffix }

// BaseNamespace reverses [AgentNamespace]. It returns any other namespace unchanged, with false.
func BaseNamespace(ns string) (base string, isAgent bool) { return strings.CutSuffix(ns, agentSuffix) }

// IsAgentNamespace reports whether ns is the result of [AgentNamespace].
func IsAgentNamespace(ns string) bool { return strings.HasSuffix(ns, agentSuffix) }
