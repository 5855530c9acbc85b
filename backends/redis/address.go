package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/lockcluster/lockcluster"
)

// The ports of an address that names none: Atlantis's --redis-port, and that of
// a Sentinel, which Atlantis itself does not support.
const (
	defaultPort         = "6379"
	defaultSentinelPort = "26379"
)

// Address says where a Redis is, and how to log in. Its text form has no
// credentials.
type Address struct {
	options redis.UniversalOptions
}

var schemes = regexp.MustCompile(`^redis(s?)(\+cluster|\+sentinel|)://`)

// IsURL reports whether text has the scheme of a Redis URL.
func IsURL(text string) bool { return schemes.MatchString(text) }

// ParseURL reads the URL of a Redis:
//
//	redis://[user:password@]host[:port][/db]
//	redis+cluster://[user:password@]host[:port][,host[:port]...]
//	redis+sentinel://[user:password@]host[:port][,...]/master[/db]
//
// "rediss" in place of "redis" is TLS; ?insecure-skip-verify=true trusts any
// certificate; ?sentinel-user and ?sentinel-password are for the Sentinels.
// redis://host?cluster=true&addr=host is a Redis Cluster, too.
//
// Errors: [lockcluster.ErrInvalid]. They quote no part of the URL that may be a
// secret. This is why redis.ParseURL is not used; it takes one host only, too.
func ParseURL(text string) (*Address, error) {
	a := &Address{}
	if err := a.parse(text); err != nil {
		return nil, fmt.Errorf("%w: the URL of a Redis: %w", lockcluster.ErrInvalid, err)
	}
	return a, nil
}

func (a *Address) parse(text string) error {
	scheme := schemes.FindStringSubmatch(text)
	if scheme == nil {
		return errors.New("it begins with redis://, redis+cluster:// or redis+sentinel:// (rediss for TLS)")
	}
	o := &a.options
	o.IsClusterMode = scheme[2] == "+cluster"
	if scheme[1] != "" {
		o.TLSConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	rest, query, _ := strings.Cut(text[len(scheme[0]):], "?")
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if err := a.setUser(rest[:at]); err != nil {
			return err
		}
		rest = rest[at+1:]
	}
	hosts, path, _ := strings.Cut(rest, "/")
	port := defaultPort
	if scheme[2] == "+sentinel" {
		port = defaultSentinelPort
		master, db, _ := strings.Cut(path, "/")
		name, err := url.PathUnescape(master)
		if err != nil || name == "" {
			return errors.New("redis+sentinel:// names the master after the hosts: redis+sentinel://host:26379/mymaster")
		}
		o.MasterName, path = name, db
	}
	if err := a.addHosts(hosts, port); err != nil {
		return err
	}
	if err := a.setQuery(query); err != nil {
		return err
	}
	if len(o.Addrs) > 1 && !o.IsClusterMode && o.MasterName == "" {
		return errors.New("several hosts are for redis+cluster:// and redis+sentinel://")
	}
	return a.setDatabase(strings.Trim(path, "/"))
}

func (a *Address) setUser(text string) error {
	user, password, ok := strings.Cut(text, ":")
	if !ok { // redis://password@host is an old habit
		return errors.New("credentials are user:password, or :password")
	}
	var errs [2]error
	a.options.Username, errs[0] = url.PathUnescape(user)
	a.options.Password, errs[1] = url.PathUnescape(password)
	if errs[0] != nil || errs[1] != nil {
		return errors.New("the user name or password has a % that does not begin an escape; write %25")
	}
	return nil
}

func (a *Address) addHosts(list, port string) error {
	for h := range strings.SplitSeq(list, ",") {
		host, p, err := net.SplitHostPort(h)
		if err != nil {
			host, p = strings.Trim(h, "[]"), port
		}
		if n, err := strconv.ParseUint(p, 10, 16); err != nil || n == 0 || host == "" || strings.ContainsAny(host, " \t") {
			return errors.New("want host or host:port after the @ or //")
		}
		a.options.Addrs = append(a.options.Addrs, net.JoinHostPort(host, p))
	}
	return nil
}

func (a *Address) setQuery(query string) error {
	values, err := url.ParseQuery(query)
	if err != nil {
		return errors.New("what follows the ? cannot be read")
	}
	o := &a.options
	for name, v := range values {
		switch name {
		case "insecure-skip-verify":
			skip, err := strconv.ParseBool(v[0])
			if err != nil {
				return errors.New("insecure-skip-verify is true or false")
			}
			if o.TLSConfig != nil {
				o.TLSConfig.InsecureSkipVerify = skip
			}
		case "sentinel-user":
			o.SentinelUsername = v[0]
		case "sentinel-password":
			o.SentinelPassword = v[0]
		case "cluster":
			if o.IsClusterMode, err = strconv.ParseBool(v[0]); err != nil {
				return errors.New("cluster is true or false")
			}
		case "addr":
			if err := a.addHosts(strings.Join(v, ","), defaultPort); err != nil {
				return err
			}
		default:
			return errors.New("known after the ? are insecure-skip-verify, sentinel-user, sentinel-password, cluster and addr")
		}
	}
	return nil
}

func (a *Address) setDatabase(text string) error {
	if text == "" {
		return nil
	}
	n, err := strconv.Atoi(text)
	switch {
	case err != nil || n < 0:
		return errors.New("the database behind the last slash is a number, for example /0")
	case a.options.IsClusterMode && n != 0:
		return errors.New("a Redis Cluster has database 0 only")
	}
	a.options.DB = n
	return nil
}

// Database returns the number of the database.
func (a *Address) Database() int { return a.options.DB }

// IsCluster reports whether it is the address of a Redis Cluster.
func (a *Address) IsCluster() bool { return a.options.IsClusterMode }

// String returns the URL without credentials.
func (a *Address) String() string {
	o := &a.options
	scheme, path := "redis", "/"+strconv.Itoa(o.DB)
	if o.TLSConfig != nil {
		scheme = "rediss"
	}
	switch {
	case o.MasterName != "":
		scheme, path = scheme+"+sentinel", "/"+url.PathEscape(o.MasterName)+path
	case o.IsClusterMode:
		scheme, path = scheme+"+cluster", ""
	}
	return scheme + "://" + strings.Join(o.Addrs, ",") + path
}

// GoString keeps %#v from showing the password.
func (a *Address) GoString() string { return a.String() }

// Client returns a client, which connects when it is used. It sends the server
// nothing but what it is asked to, HELLO, AUTH, SELECT and, with a name, that.
func (a *Address) Client(name string, timeout time.Duration) redis.UniversalClient {
	o := a.options
	o.DisableIdentity = true
	if name != "" { // with ClientName a server without CLIENT would fail every connection
		o.OnConnect = func(ctx context.Context, c *redis.Conn) error {
			if err := c.ClientSetName(ctx, name).Err(); !isReply(err) {
				return err
			}
			return nil
		}
	}
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.DialTimeout, o.ReadTimeout, o.WriteTimeout = min(timeout, 2*time.Second), timeout, timeout
	o.ContextTimeoutEnabled = true
	o.MaxRetries = 2 // the scripts are numbered, so that a repeated one does nothing
	o.PoolSize = 8
	return redis.NewUniversalClient(&o)
}
