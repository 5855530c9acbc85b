package auth

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"regexp"
	"strings"
)

// hostName matches a DNS name, or a wildcard for one label. Underscores occur in container names.
var hostName = regexp.MustCompile(`^(\*\.)?[\w-]+(\.[\w-]+)*\.?$`)

// CheckHost returns why host cannot be a name or address in a certificate.
func CheckHost(host string) error {
	if net.ParseIP(host) == nil && !hostName.MatchString(host) {
		return fmt.Errorf("want a DNS name in ASCII or an IP address, without scheme or port, got %q", host)
	}
	return nil
}

// ConstrainedCAs is [Certificates.CAs] with name constraints (RFC 5280, 4.2.1.10): a client that trusts the result accepts
// the cluster's certificates only for these DNS names and their subdomains, and for no IP address.
func (c *Certificates) ConstrainedCAs(names []string) (cas []byte, err error) {
	if len(names) == 0 {
		return nil, errors.New("no name given")
	}
	var permitted []string
	for _, name := range names {
		if !hostName.MatchString(name) || net.ParseIP(name) != nil {
			return nil, fmt.Errorf("want the DNS name that clients connect to, without scheme or port, got %q", name)
		}
		permitted = append(permitted, strings.TrimPrefix(canonicalName(name), "*."))
	}
	serial := sha256.Sum256([]byte(strings.Join(permitted, ","))) // an issuer's certificates must differ in it
	for _, a := range c.current().authorities {
		template := *a.cert
		template.SerialNumber, template.ExtKeyUsage = new(big.Int).SetBytes(serial[:16]), []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		template.PermittedDNSDomainsCritical, template.PermittedDNSDomains = true, permitted
		template.ExcludedIPRanges = []*net.IPNet{
			{IP: make(net.IP, net.IPv4len), Mask: make(net.IPMask, net.IPv4len)}, {IP: make(net.IP, net.IPv6len), Mask: make(net.IPMask, net.IPv6len)},
		}
		der, err := x509.CreateCertificate(nil, &template, &template, &a.key.PublicKey, a.key)
		if err != nil {
			return nil, fmt.Errorf("make the constrained certificate: %w", err)
		}
		cas = append(cas, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return cas, nil
}

func canonicalName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// issueByName issues one certificate for each DNS name among hosts. Name constraints apply to all
// names of a certificate, so one that lists all of a node's names would fail them.
func (a *authority) issueByName(node string, hosts []string) (map[string]*tls.Certificate, error) {
	byName := map[string]*tls.Certificate{}
	for _, host := range hosts {
		if net.ParseIP(host) != nil {
			continue
		}
		name := canonicalName(host)
		cert, err := a.issue(node, []string{name})
		if err != nil {
			return nil, err
		}
		byName[name] = cert
	}
	return byName, nil
}

// forName returns the cluster's certificate for a client that has asked for a server name (SNI).
func (t *trust) forName(name string) *tls.Certificate {
	name = canonicalName(name)
	_, parent, _ := strings.Cut(name, ".")
	return cmp.Or(t.byName[name], t.byName["*."+parent], t.own)
}
