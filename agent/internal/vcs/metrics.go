package vcs

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type operation string

const (
	opComment operation = "comment"
	opCheck   operation = "check"
	opRead    operation = "read"
	opToken   operation = "token"
)

type result string

const (
	resultOK          result = "ok"
	resultTimeout     result = "timeout"
	resultRateLimited result = "rate-limited"
	resultRefused     result = "refused"
	resultNotFound    result = "not-found"
	resultError       result = "error"
	resultCanceled    result = "canceled"
	resultNotSent     result = "not-sent"
)

func newCounter(registry prometheus.Registerer) *prometheus.CounterVec {
	requests := promauto.With(registry).NewCounterVec(prometheus.CounterOpts{
		Name: "lockcluster_agent_forge_requests_total",
		Help: "The agent's own requests to the forge, by operation (comment, check, read, token) and result " +
			"(ok, timeout, rate-limited, refused, not-found, error, canceled, not-sent).",
	}, []string{"operation", "result"})
	for _, op := range []operation{opComment, opCheck, opRead, opToken} {
		for _, r := range []result{resultOK, resultTimeout, resultRateLimited, resultRefused, resultNotFound, resultError, resultCanceled, resultNotSent} {
			requests.WithLabelValues(string(op), string(r)) // increase() misses the first value of a new series
		}
	}
	return requests
}
