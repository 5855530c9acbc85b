package httpjson

import (
	"net/http"
	"strings"
)

// Token returns the token of a request: a bearer token, or the password of basic authentication, which browsers ask for.
func Token(r *http.Request) (token string, given bool) {
	if token, given = strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); !given {
		_, token, given = r.BasicAuth()
	}
	return token, given
}
