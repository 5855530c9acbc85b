package rpc

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/httpjson"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// access is what a call takes. The zero value is for a call that everybody may make.
type access struct {
	role lockcluster.Role
	// namespace is [auth.Everywhere] for what concerns all of them. A message that names a namespace wins.
	namespace string
	// all is set where a message that names no namespace means all of them, not the default one.
	all bool
}

// calls says what each call takes that sends no request of the table of request types. That table
// has the others, see [accessOf].
var calls = map[string]access{
	pb.LockService_ReleaseIfOwnedByPull_FullMethodName: {role: lockcluster.RoleClient},
	pb.LockService_Get_FullMethodName:                  {role: lockcluster.RoleViewer},
	pb.LockService_List_FullMethodName:                 {role: lockcluster.RoleViewer},
	pb.LockService_CheckCommand_FullMethodName:         {role: lockcluster.RoleViewer},
	pb.LockService_GetDocument_FullMethodName:          {role: lockcluster.RoleViewer},
	pb.LockService_Await_FullMethodName:                {role: lockcluster.RoleViewer},
	pb.LockService_Queues_FullMethodName:               {role: lockcluster.RoleViewer},
	pb.LockService_Maintenances_FullMethodName:         {role: lockcluster.RoleViewer},
	pb.LockService_Events_FullMethodName:               {role: lockcluster.RoleViewer, all: true},
	pb.LockService_Users_FullMethodName:                {role: lockcluster.RoleAdmin, namespace: auth.Everywhere},
	pb.LockService_Session_FullMethodName:              {role: lockcluster.RoleViewer}, // each of its calls is looked at, too

	pb.DocumentService_ListDocuments_FullMethodName: {role: lockcluster.RoleClient},

	pb.ClusterService_Status_FullMethodName:          {role: lockcluster.RoleViewer},
	pb.ClusterService_AddMember_FullMethodName:       {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.ClusterService_RemoveMember_FullMethodName:    {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.ClusterService_TransferLeader_FullMethodName:  {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.ClusterService_SnapshotSave_FullMethodName:    {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.ClusterService_SnapshotRestore_FullMethodName: {role: lockcluster.RoleAdmin, namespace: auth.Everywhere},
	pb.ClusterService_Audit_FullMethodName:           {role: lockcluster.RoleOperator, namespace: auth.Everywhere},

	pb.MigrationService_GetMigration_FullMethodName:    {role: lockcluster.RoleViewer, namespace: auth.Everywhere},
	pb.MigrationService_Compare_FullMethodName:         {role: lockcluster.RoleViewer, namespace: auth.Everywhere},
	pb.MigrationService_GetSettings_FullMethodName:     {role: lockcluster.RoleViewer, namespace: auth.Everywhere},
	pb.MigrationService_Switch_FullMethodName:          {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.MigrationService_SetMode_FullMethodName:         {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.MigrationService_ClearMismatches_FullMethodName: {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
	pb.MigrationService_SetSettings_FullMethodName:     {role: lockcluster.RoleOperator, namespace: auth.Everywhere},
}

// openServices are for load balancers and tools that look what there is.
var openServices = []string{"/grpc.health.v1.Health/", "/grpc.reflection."}

func init() {
	for _, t := range command.Types() {
		if t.ForClients() {
			calls["/"+pb.LockService_ServiceDesc.ServiceName+"/"+t.Method] = access{role: t.Permission}
		}
	}
}

// accessOf returns what a call takes. One that stands nowhere is for nodes.
func accessOf(method string) access {
	if a, ok := calls[method]; ok {
		return a
	}
	for _, open := range openServices {
		if strings.HasPrefix(method, open) {
			return access{}
		}
	}
	return access{role: lockcluster.RoleNode}
}

// admit returns ctx with who makes a call, or an error if that one may not. m is the call's message, nil if it
// was not read yet.
func (s *Server) admit(ctx context.Context, method string, m any) (context.Context, *auth.Identity, error) {
	if s.cfg.Users == nil {
		return ctx, nil, nil
	}
	need := accessOf(method)
	if conn := securedConn(ctx); conn != nil {
		conn.Arrived()
	}
	if need.role == 0 {
		return ctx, nil, nil
	}
	who, err := s.identify(ctx)
	if err != nil {
		return ctx, nil, err
	}
	if err = need.allows(who, m); err != nil {
		s.denied(ctx, method, who, err)
		return ctx, nil, err
	}
	p, _ := peer.FromContext(ctx)
	origin := who.Origin("grpc", backpressure.HostOf(p.Addr))
	if need.role >= lockcluster.RoleOperator && need.role < lockcluster.RoleNode {
		s.log.Info("call of an operator", "method", method, "user", who.Name, "from", origin.Address)
	}
	return lockcluster.WithOrigin(auth.NewContext(ctx, who), &origin), who, nil
}

// userChanges is [auth.Users.Changes], if there are users.
func (s *Server) userChanges() uint64 {
	if s.cfg.Users == nil {
		return 0
	}
	return s.cfg.Users.Changes()
}

// allows reports why somebody may not make the call with message m. A request of the table may name
// its namespaces within: see [auth.Guard].
func (a access) allows(who *auth.Identity, m any) error {
	if read, ok := m.(interface{ GetExact() bool }); ok && read.GetExact() {
		a.role = max(a.role, lockcluster.RoleClient)
	}
	in, ok := m.(interface{ GetNamespace() string })
	if !ok {
		return who.May(a.role, a.namespace)
	}
	return who.May(a.role, a.namespaceOf(in.GetNamespace()))
}

// namespaceOf returns what a request is about that names a namespace, or none.
func (a access) namespaceOf(named string) string {
	if named == "" && a.all {
		return auth.Everywhere
	}
	return wire.NamespaceOf(named)
}

// tap lets somebody send much who may store something, before a call's message is read. It must not wait.
func (s *Server) tap(ctx context.Context, call *tap.Info) (context.Context, error) {
	p, _ := peer.FromContext(ctx)
	info, ok := p.AuthInfo.(connInfo)
	if !ok {
		return ctx, nil
	}
	proof := info.conn.Proof()
	if header := call.Header.Get("authorization"); len(header) > 0 {
		proof = auth.TokenProof(strings.TrimPrefix(header[0], bearer))
	}
	who, err := s.cfg.Users.Identify(&proof)
	info.conn.Limit(err != nil || who.Role < lockcluster.RoleClient)
	if err != nil && !info.enter(ctx) {
		return nil, wire.ErrorToStatus(fmt.Errorf("%w: %d calls are under way over this connection by somebody who is not known", lockcluster.ErrOverloaded, strangerCallsMax), lockcluster.RequestID{})
	}
	return ctx, nil
}

// strangerCallsMax is how many calls somebody who is not known may have under way over one connection: each may keep
// memory as long as it lasts.
const strangerCallsMax = 8

// enter notes that a call of somebody who is not known begins, until ctx ends. It reports whether there was room.
func (c connInfo) enter(ctx context.Context) bool {
	if c.calls.Add(1) > strangerCallsMax {
		c.calls.Add(-1)
		return false
	}
	context.AfterFunc(ctx, func() { c.calls.Add(-1) })
	return true
}

// securedConn returns the connection of a call, nil if it is not encrypted.
func securedConn(ctx context.Context) *auth.Conn {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(connInfo); ok {
			return info.conn
		}
	}
	return nil
}

// denied notes that somebody was refused a call.
func (s *Server) denied(ctx context.Context, method string, who *auth.Identity, err error) {
	p, _ := peer.FromContext(ctx)
	s.cfg.Users.Denied(s.log, method, who, backpressure.HostOf(p.Addr), err)
}

// identify returns who makes a call: by the token that it carries, or by the certificate of the
// connection.
func (s *Server) identify(ctx context.Context) (*auth.Identity, error) {
	p, _ := peer.FromContext(ctx)
	var proof auth.Proof
	header := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(header) > 0 {
		token, ok := strings.CutPrefix(header[0], bearer)
		if !ok {
			return nil, fmt.Errorf("%w: the header \"authorization\" has to be \"Bearer TOKEN\"", lockcluster.ErrUnauthenticated)
		}
		proof = auth.TokenProof(token)
	} else if info, ok := p.AuthInfo.(connInfo); ok {
		proof = info.conn.Proof()
	}
	who, err := s.cfg.Users.Recognize(ctx, &proof)
	if errors.Is(err, lockcluster.ErrUnauthenticated) && len(header) > 0 {
		s.cfg.Users.Denied(s.log, "token", nil, backpressure.HostOf(p.Addr), err)
		s.cfg.Users.Failed(ctx, backpressure.HostOf(p.Addr))
	}
	return who, err
}

// bearer begins the header "authorization" (RFC 6750).
const bearer = "Bearer "

// guardedNode carries out what the sender of a request may send.
type guardedNode struct{ Node }

// Do implements [Node].
func (n guardedNode) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := auth.Guard(ctx, req); err != nil {
		return lockcluster.Result{}, err
	}
	return n.Node.Do(ctx, id, named(auth.FromContext(ctx), req))
}

// named returns req with the user who sends it as the one who takes its locks, if it names none.
func named(who *auth.Identity, req lockcluster.Request) lockcluster.Request {
	if !who.IsUser() {
		return req
	}
	switch r := req.(type) {
	case lockcluster.Acquire:
		r.User = cmp.Or(r.User, who.Name)
		return r
	case lockcluster.AcquireBatch:
		r.Locks = slices.Clone(r.Locks)
		for i := range r.Locks {
			r.Locks[i].User = cmp.Or(r.Locks[i].User, who.Name)
		}
		return r
	}
	return req
}

// connInfo is what grpc keeps of the handshake of a connection.
type connInfo struct {
	credentials.CommonAuthInfo
	conn  *auth.Conn
	calls *atomic.Int32 // see enter
}

// AuthType implements [credentials.AuthInfo].
func (connInfo) AuthType() string { return "tls" }

// serverCredentials has connections encrypted by certificates.
type serverCredentials struct {
	credentials.TransportCredentials // of no use to a server
	certs                            *auth.Certificates
	config                           *tls.Config
}

// ServerHandshake implements [credentials.TransportCredentials].
func (c *serverCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn := c.certs.Accept(raw, c.config, plainGRPC)
	if err := conn.Handshake(); err != nil {
		return nil, nil, err
	}
	conn.Limit(true)
	return conn, connInfo{credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}, conn, new(atomic.Int32)}, nil
}

// Info implements [credentials.TransportCredentials].
func (c *serverCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

// Clone implements [credentials.TransportCredentials].
func (c *serverCredentials) Clone() credentials.TransportCredentials { return c }

var plainHTTP = []byte("HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n" + wire.WantsTLS + ": use https://\n")

// plainGRPC ends an HTTP/2 connection before it begins; grpc shows its text.
var plainGRPC = func() []byte {
	var b bytes.Buffer
	f := http2.NewFramer(&b, nil)
	_ = errors.Join(f.WriteSettings(), f.WriteGoAway(0, http2.ErrCodeInadequateSecurity, []byte(wire.WantsTLS+": give --ca-file, or --cluster-key-file"))) // a buffer takes all
	return b.Bytes()
}()

// securedStream is a stream whose message says which namespace it is about. It ends with the next answer
// once its caller may not make the call any more.
type securedStream struct {
	grpc.ServerStream
	server *Server
	method string
	who    *auth.Identity
	asked  any // the last message
}

// SendMsg implements [grpc.ServerStream].
func (s *securedStream) SendMsg(m any) error {
	who, err := s.server.identify(s.Context())
	if err != nil {
		return err
	}
	if err := accessOf(s.method).allows(who, s.asked); err != nil {
		s.server.denied(s.Context(), s.method, who, err)
		return err
	}
	return s.ServerStream.SendMsg(m)
}

// RecvMsg implements [grpc.ServerStream].
func (s *securedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if _, ok := m.(interface{ GetNamespace() string }); !ok {
		return nil
	}
	s.asked = m
	err := accessOf(s.method).allows(s.who, m)
	if err != nil {
		s.server.denied(s.Context(), s.method, s.who, err)
	}
	return err
}

// guard has h answer whoever may do what need says, in the namespace that the query names. An answer
// ends when that changes.
func (s *Server) guard(need access, h http.Handler) http.Handler {
	if s.cfg.Users == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		namespace := need.namespace
		if namespace == "" {
			namespace = need.namespaceOf(r.URL.Query().Get("namespace"))
		}
		who, err := s.identifyHTTP(r)
		if errors.Is(err, lockcluster.ErrNoLeader) {
			httpjson.Fail(w, err)
			return
		}
		if err != nil {
			w.Header().Set("WWW-Authenticate", `Basic realm="lockcluster: the password is a user's token"`)
			httpjson.Error(w, http.StatusUnauthorized, err.Error())
			return
		}
		if err := who.May(need.role, namespace); err != nil {
			host, _, _ := net.SplitHostPort(r.RemoteAddr) // the listener has made it
			s.cfg.Users.Denied(s.log, r.URL.Path, who, host, err)
			httpjson.Error(w, http.StatusForbidden, err.Error())
			return
		}
		h.ServeHTTP(&securedWriter{w, func() error {
			who, err := s.identifyHTTP(r)
			if err == nil {
				err = who.May(need.role, namespace)
			}
			return err
		}}, r.WithContext(auth.NewContext(r.Context(), who)))
	})
}

// securedWriter writes an answer as long as its reader may have it.
type securedWriter struct {
	http.ResponseWriter
	may func() error
}

// Write implements [io.Writer].
func (w *securedWriter) Write(b []byte) (int, error) {
	if err := w.may(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap is for [http.ResponseController].
func (w *securedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// identifyHTTP returns who sends a request: by a bearer token, or by a token as password, which browsers ask for.
func (s *Server) identifyHTTP(r *http.Request) (*auth.Identity, error) {
	var proof auth.Proof
	token, given := httpjson.Token(r)
	if given {
		proof = auth.TokenProof(token)
	}
	who, err := s.cfg.Users.Recognize(r.Context(), &proof)
	if errors.Is(err, lockcluster.ErrUnauthenticated) && given {
		host, _, _ := net.SplitHostPort(r.RemoteAddr) // the listener has made it
		s.cfg.Users.Denied(s.log, "token", nil, host, err)
		s.cfg.Users.Failed(r.Context(), host)
	}
	return who, err
}
