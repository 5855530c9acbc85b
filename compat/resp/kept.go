package resp

import (
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/kept"
)

// Atlantis ignores the reply to a DEL, so every DEL that may have left its lock is reported
// to the operator. The token is logged as text, so that the log does not merge two grants.

// reportKept reports the lock in res, which a DEL has kept because it may have meant another grant.
func (s *Server) reportKept(namespace string, n name, res *lockcluster.Result) {
	token, _ := tokenOf(res)
	holder := ""
	if res.Lock != nil {
		n.key, holder = res.Lock.Key.Text(), res.Lock.Owner.String()
	}
	s.log.Warn("unlock kept the lock: the DEL may have meant an earlier grant", "namespace", namespace, "key", n.text(),
		"token", token.String(), "holder", holder, "advice", "if the holder was unlocked or closed, unlock it again")
	s.addKept(namespace, n, token)
}

// reportFailedDel reports a DEL of the grant token that ended with an error. The client may still retry it.
func (s *Server) reportFailedDel(namespace string, n name, token lockcluster.Token, err error) {
	if token == noGrant {
		token = lockcluster.Token{}
	}
	s.log.Warn("unlock failed: the lock may still be held", "namespace", namespace, "key", n.text(), "token", token.String(), "err", err)
	s.addKept(namespace, n, token)
}

func (s *Server) addKept(namespace string, n name, token lockcluster.Token) {
	if s.cfg.Kept != nil {
		s.cfg.Kept.Add(kept.Lock{Grant: kept.Grant{Namespace: namespace, Key: n.text(), Token: token}, At: time.Now()})
	}
}
