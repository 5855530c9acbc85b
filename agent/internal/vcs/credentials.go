package vcs

import (
	"cmp"
	"context"
	"crypto/rsa"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/reload"
)

const githubJSON = "application/vnd.github.v3+json"

// credentials returns the headers that Atlantis sends with each request to this forge.
func (e *endpoint) credentials(ctx context.Context) (http.Header, error) {
	if e.App.ID != 0 {
		token, err := e.installationToken(ctx)
		return githubHeader("token " + token), err
	}
	token, err := e.token()
	if err != nil {
		return nil, fmt.Errorf("read --gh-token-file: %w", err)
	}
	switch e.Forge {
	case forge.GitLab:
		return http.Header{"Private-Token": {token}, "Accept": {"application/json"}}, nil
	case forge.Gitea:
		return http.Header{"Authorization": {"token " + token}}, nil
	case forge.BitbucketCloud:
		return http.Header{"Authorization": {basic(e.User, token)}, "X-Atlassian-Token": {"no-check"}}, nil
	case forge.BitbucketServer:
		return http.Header{"Authorization": {"Bearer " + token}, "X-Atlassian-Token": {"no-check"}}, nil
	case forge.Azure:
		return http.Header{"Authorization": {basic("", token)}}, nil
	default:
		return githubHeader(basic(e.User, token)), nil
	}
}

func githubHeader(authorization string) http.Header {
	return http.Header{"Authorization": {authorization}, "Accept": {githubJSON}, "X-Github-Api-Version": {"2022-11-28"}}
}

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(strings.TrimSpace(user)+":"+password))
}

// secret returns a function that parses value, or the last usable content of file if one is set.
func secret[T any](value, file string, parse func(string) (T, error)) func() (T, error) {
	if file == "" {
		return func() (T, error) { return parse(value) }
	}
	files := &reload.Files[T]{Paths: []string{file}, Parse: func(texts [][]byte) (T, error) { return parse(string(texts[0])) }}
	return func() (T, error) {
		parsed, err := files.Get()
		return parsed, cmp.Or(errors.Unwrap(err), err) // without the path, which may be a misplaced secret
	}
}

func parseToken(text string) (string, error) {
	if token := strings.TrimSpace(text); token != "" {
		return token, nil
	}
	return "", errors.New("it is empty")
}

func parseAppKey(text string) (*rsa.PrivateKey, error) {
	key, err := jwt.ParseRSAPrivateKeyFromPEM([]byte(strings.TrimSpace(text)))
	if err != nil {
		return nil, errors.New("it is not an RSA private key in PEM format")
	}
	return key, nil
}

type appToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires_at"`

	installation int64
}

// installationToken returns the cached token of a GitHub App, or a new one. Concurrent calls may each
// fetch one; all are valid.
func (e *endpoint) installationToken(ctx context.Context) (string, error) {
	next := appToken{installation: e.App.InstallationID}
	if cached := e.appToken.Load(); cached != nil {
		if time.Until(cached.Expires) > time.Minute {
			return cached.Token, nil
		}
		next.installation = cached.installation
	}
	signed, err := e.sign(time.Now())
	if err != nil {
		return "", err
	}
	if next.installation == 0 {
		var all []struct{ ID int64 }
		err = e.do(ctx, request{op: opToken, method: http.MethodGet, path: "/app/installations", header: githubHeader("Bearer " + signed), decode: into(&all)})
		if err != nil {
			return "", err
		}
		if len(all) != 1 {
			return "", fmt.Errorf("the GitHub App has %d installations: set --gh-app-installation-id", len(all))
		}
		next.installation = all[0].ID
	}
	path := fmt.Sprintf("/app/installations/%d/access_tokens", next.installation)
	header := http.Header{"Authorization": {"Bearer " + signed}, "Accept": {githubJSON}}
	err = e.do(ctx, request{op: opToken, method: http.MethodPost, path: path, header: header, decode: into(&next)})
	if err != nil {
		return "", err
	}
	e.appToken.Store(&next)
	return next.Token, nil
}

// sign returns the App's JWT, backdated to allow for clock skew.
func (e *endpoint) sign(now time.Time) (string, error) {
	key, err := e.appKey()
	if err != nil {
		return "", fmt.Errorf("read the GitHub App's key: %w", err)
	}
	return jwt.NewWithClaims(jwt.SigningMethodRS256, jwt.RegisteredClaims{
		Issuer:    strconv.FormatInt(e.App.ID, 10),
		IssuedAt:  jwt.NewNumericDate(now.Add(-30 * time.Second)),
		ExpiresAt: jwt.NewNumericDate(now.Add(90 * time.Second)),
	}).SignedString(key)
}
