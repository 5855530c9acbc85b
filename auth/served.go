package auth

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"
)

// served is a certificate from the operator's own PKI, which clients get instead of the cluster's.
type served struct {
	tls.Certificate
	// chain is the leaf and its issuers, as far as the file has them. Clients ignore the rest of the file.
	chain []*x509.Certificate
}

// parseServed parses a certificate file and its private key. Errors say how to fix the files.
func parseServed(certPEM, keyPEM []byte) (*served, error) {
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	switch {
	case countCertificates(certPEM) != bytes.Count(certPEM, []byte(beginCertificate)): // the decoder skips such blocks
		return nil, errors.New("a certificate in the file is malformed: each BEGIN and END must be on a line of its own")
	case err == nil:
	case bytes.Contains(keyPEM, []byte("ENCRYPTED")):
		return nil, errors.New("the private key has a passphrase: remove it with \"openssl pkey\"")
	case !bytes.Contains(certPEM, []byte(beginCertificate)):
		return nil, errors.New("no PEM certificate found: give a certificate and the key that belongs to it, both in PEM; " + convertAdvice)
	default:
		return nil, fmt.Errorf("%w: give a certificate and the key that belongs to it, both in PEM; the node's certificate must come first, then its issuers", err)
	}
	all, err := x509.ParseCertificates(bytes.Join(pair.Certificate, nil))
	if err != nil {
		return nil, fmt.Errorf("a certificate in the file is malformed: %w", err)
	}
	s := &served{Certificate: pair}
	for cert := all[0]; cert != nil; cert = s.issuerOf(cert, all) {
		s.chain = append(s.chain, cert)
	}
	return s, nil
}

const (
	beginCertificate = "-----BEGIN CERTIFICATE-----"
	convertAdvice    = "convert DER, PKCS #7 or PKCS #12 with openssl"
)

func countCertificates(text []byte) (n int) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			n++
		}
	}
	return n
}

// issuerOf returns the longest-lived signer of cert that is not in the chain yet, or nil.
func (s *served) issuerOf(cert *x509.Certificate, candidates []*x509.Certificate) (issuer *x509.Certificate) {
	if selfIssued(cert) {
		return nil
	}
	for _, c := range candidates {
		if !slices.Contains(s.chain, c) && cert.CheckSignatureFrom(c) == nil && (issuer == nil || c.NotAfter.After(issuer.NotAfter)) {
			issuer = c
		}
	}
	return issuer
}

func selfIssued(cert *x509.Certificate) bool { return bytes.Equal(cert.RawIssuer, cert.RawSubject) }

func (s *served) top() *x509.Certificate { return s.chain[len(s.chain)-1] }

// expires returns the first expiry in the chain.
func (s *served) expires() time.Time {
	return slices.MinFunc(s.chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// defect returns why even a client that trusts the issuer rejects the certificate now. The text
// does not contain the current time, so it is logged once.
func (s *served) defect() error {
	now, roots, intermediates := time.Now(), x509.NewCertPool(), x509.NewCertPool()
	for _, c := range s.chain {
		switch {
		case now.After(c.NotAfter):
			return fmt.Errorf("%q expired on %s: renew it", c.Subject.CommonName, c.NotAfter.UTC().Format(time.RFC3339))
		case now.Before(c.NotBefore):
			return fmt.Errorf("%q is not valid before %s: wait, or correct the clock", c.Subject.CommonName, c.NotBefore.UTC().Format(time.RFC3339))
		}
		intermediates.AddCert(c)
	}
	if len(CertificateHosts(s.Leaf)) == 0 {
		return errors.New("it has no subject alternative name, and clients ignore the common name: reissue it with the node's DNS names or IP addresses")
	}
	roots.AddCert(s.top())
	if _, err := s.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now}); err != nil {
		return fmt.Errorf("%w: reissue it for TLS servers (extended key usage serverAuth), within the limits of its CA", err)
	}
	return nil
}

// regression returns why s must not replace the certificate in use: clients that accept that one would reject s.
func (s *served) regression(inUse *served, advertised []string) error {
	if inUse == nil || inUse.defect() != nil {
		return nil //nolint:nilerr // there is no working certificate to keep
	}
	if err := s.defect(); err != nil {
		return err
	}
	kept := func(host string) bool {
		return s.Leaf.VerifyHostname(host) == nil || slices.Contains(s.Leaf.DNSNames, host)
	}
	if !slices.ContainsFunc(CertificateHosts(inUse.Leaf), kept) {
		return errors.New("it has none of the names of the certificate in use: restart the node if that is intended")
	}
	for _, host := range advertised {
		if inUse.Leaf.VerifyHostname(host) == nil && s.Leaf.VerifyHostname(host) != nil {
			return fmt.Errorf("it is not valid for %s, which this node advertises: reissue it with that name", host)
		}
	}
	for _, c := range inUse.chain[1:] {
		if !selfIssued(c) && len(s.chain) == 1 && s.Leaf.CheckSignatureFrom(c) == nil {
			return fmt.Errorf("the file lacks the intermediate certificate %q: append it", c.Subject.CommonName)
		}
	}
	return nil
}

// advice says what to check when a client has rejected the certificate.
func (s *served) advice() string {
	if err := s.defect(); err != nil {
		return "--tls-cert-file: " + err.Error()
	}
	return fmt.Sprintf("the client must trust %q and connect to one of %v; --tls-cert-file must include the intermediate certificates",
		s.top().Issuer.CommonName, CertificateHosts(s.Leaf))
}

// CertificateHosts returns the DNS names and IP addresses for which a certificate is valid.
func CertificateHosts(cert *x509.Certificate) []string {
	hosts := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// CheckServed returns why clients reject the certificate of [Options.CertFile] that is in use; nil if there is none.
func (c *Certificates) CheckServed() error {
	if s := c.current().clients; s != nil {
		return s.defect()
	}
	return nil
}

// loadServed reads the certificate for clients. If the files are unusable it returns inUse with the error.
// At start it accepts any certificate that parses: the other nodes need this one, and do not see it.
func (c *Certificates) loadServed(inUse *served) (*served, error) {
	cert, certErr := readFile(c.o.CertFile)
	key, keyErr := readFile(c.o.PrivateKeyFile)
	if err := errors.Join(certErr, keyErr); err != nil || inUse != nil && bytes.Equal(cert, c.certFile) && bytes.Equal(key, c.privateKeyFile) {
		return inUse, err
	}
	s, err := parseServed(cert, key)
	if err == nil {
		err = s.regression(inUse, c.o.Advertised)
	}
	if err != nil {
		return inUse, fmt.Errorf("certificate %s with private key %s: %w", c.o.CertFile, c.o.PrivateKeyFile, err)
	}
	for _, host := range c.o.Advertised {
		if s.Leaf.VerifyHostname(host) != nil {
			c.o.Logger.Warn("certificate is not valid for an advertised address", "host", host, "advice", "clients that follow the leader need it: add it to the certificate")
		}
	}
	c.certFile, c.privateKeyFile = cert, key
	return s, nil
}
