package cli

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/userfile"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// keyFile returns the file with the cluster key that a flag or else the environment names.
func (a *app) keyFile(flag string) string {
	if flag != "" {
		return flag
	}
	for _, entry := range a.environ {
		if text, ok := strings.CutPrefix(entry, keyFileEnv+"="); ok {
			return text
		}
	}
	return ""
}

// identify has a client say who it is, and know the nodes, by the files that the flags name. With a token it is that user,
// never an administrator: the cluster key then only tells it which nodes to trust.
func (f *clientFlags) identify(cfg *client.Config) error {
	switch {
	case f.clusterKey != "":
		certificates, err := auth.Open(auth.Options{KeyFile: f.clusterKey})
		if err != nil {
			return usagef("--cluster-key-file: %w", err)
		}
		cfg.TLS = certificates.AdminConfig()
		if f.token != "" {
			cfg.TLS = certificates.UserConfig()
		}
	case f.ca != "":
		b, err := userfile.ReadText(f.ca)
		if err != nil {
			return usagef("--ca-file: %w", userfile.Error(f.ca, err, "give the file that "+makesCA))
		}
		if cfg.TLS, err = auth.ClientConfig(b); err != nil {
			return usagef("--ca-file %s: %w", f.ca, err)
		}
	case f.token != "":
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12} // the machine knows who has signed --tls-cert-file
	}
	if f.token == "" {
		return nil
	}
	var err error
	if cfg.Token, err = readSecret(f.token, "an administrator makes a token with \"lockcluster user add\""); err != nil {
		return usagef("--token-file: %w", err)
	}
	return nil
}

// makesCA says where the file for --ca-file comes from.
const makesCA = "\"lockcluster tls ca > ca.pem\" makes; whoever has the cluster key can run that"

// distrust says why no encrypted connection to the nodes was made, and what to do.
func (f *clientFlags) distrust(cause error) string {
	var noTLS tls.RecordHeaderError
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var invalid x509.CertificateInvalidError
	nodes := "the nodes at " + strings.Join(f.endpoints, ", ")
	isOther := errors.As(cause, &unknown) || errors.Is(cause, lockcluster.ErrOtherKey)
	if errors.As(cause, &name) { // x509 looks at the name first
		isOther = auth.IsOfClusterKey(name.Certificate)
	}
	switch {
	case errors.As(cause, &noTLS):
		return nodes + " do not encrypt: start them with --cluster-key-file, or leave out --cluster-key-file, --token-file and --ca-file " +
			"(" + keyFileEnv + ", " + tokenFileEnv + ", " + caFileEnv + ")"
	case errors.As(cause, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Sprintf("%s have a certificate that is valid only from %s to %s (%q): renew their --tls-cert-file, or correct this machine's clock",
			nodes, shortTime(invalid.Cert.NotBefore), shortTime(invalid.Cert.NotAfter), invalid.Cert.Subject.CommonName)
	case unknown.Cert != nil && !auth.IsOfClusterKey(unknown.Cert):
		return fmt.Sprintf("%s have a certificate issued by %q, which is not trusted here: give its root certificate with --ca-file (%s), "+
			"and include the intermediate certificates in their --tls-cert-file", nodes, unknown.Cert.Issuer.CommonName, caFileEnv)
	case isOther && f.clusterKey != "":
		return nodes + " have another cluster key than " + f.clusterKey + ": give theirs with --cluster-key-file (" + keyFileEnv + ")"
	case isOther && f.ca != "":
		return nodes + " cannot be known by the certificates in " + f.ca + ", which are of another cluster or of a former key: " +
			"give --ca-file (" + caFileEnv + ") with the file that " + makesCA
	case isOther:
		return "this machine does not know the certificates of " + nodes + ": give --ca-file (" + caFileEnv + ") with the file that " + makesCA
	case name.Certificate != nil && len(auth.CertificateHosts(name.Certificate)) == 0:
		return nodes + " have a certificate without a subject alternative name: reissue their --tls-cert-file with their DNS names or IP addresses"
	case name.Certificate != nil:
		return nodes + " have a certificate for " + visible(strings.Join(auth.CertificateHosts(name.Certificate), ", ")) + ": name them so with --endpoints (" + endpointsEnv + ")"
	}
	return nodes + " cannot be trusted: " + cause.Error()
}

// warnExposed says which files with secrets others may read.
func (a *app) warnExposed(files ...string) {
	for _, path := range files {
		if text := auth.Exposed(path); text != "" {
			say(a.Err, "lockcluster: warning: %s\n", text)
		}
	}
}

// readSecret returns the single line in a file. missing says what to do if there is no such file.
func readSecret(path, missing string) (string, error) {
	secret, err := userfile.ReadSecret(path, missing)
	if strings.ContainsAny(secret, "\r\n") {
		return "", fmt.Errorf("%s has to hold one line", path)
	}
	return secret, err
}
