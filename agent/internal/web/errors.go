package web

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/internal/httpjson"
)

// fail responds with an error in the format that Atlantis has for the route.
func fail(w http.ResponseWriter, r *http.Request, text string, status int) {
	switch {
	case strings.HasPrefix(r.URL.Path, driftAPI):
		failure := driftFailure{RequestID: cmp.Or(r.Header.Get("X-Request-Id"), rand.Text()), Timestamp: time.Now()}
		failure.Error.Code, failure.Error.Message = "SERVICE_UNAVAILABLE", text // the agent has no other error there
		body, _ := json.Marshal(failure)
		httpjson.Send(w, status, "application/json", body)
	case strings.HasPrefix(r.URL.Path, "/api/"):
		httpjson.Error(w, status, text)
	default:
		http.Error(w, text, status)
	}
}

type driftFailure struct {
	Success bool      `json:"success"`
	Data    *struct{} `json:"data"`
	Error   struct {
		Code    string `json:"code"`
		Message string `json:"message"`
	} `json:"error"`
	RequestID string    `json:"request_id"`
	Timestamp time.Time `json:"timestamp"`
}
