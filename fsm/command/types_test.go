package command_test

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/command/logpb"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Every field of every request type, however deep, arrives through the log.
func TestLogKeepsEveryField(t *testing.T) {
	for _, typ := range command.Types() {
		req := testutil.FillFields(typ.Zero, func() any { return testutil.FillFields(lockcluster.PutDocument{}, nil) }).(lockcluster.Request)
		b, err := command.EncodeCommand(sampleID, req)
		if err != nil {
			t.Fatal(err)
		}
		got, err := command.DecodeCommand(b)
		if err != nil {
			t.Fatal(err)
		}
		if want, lost := testutil.UnsetFields(req), testutil.UnsetFields(got.Request); !slices.Equal(want, lost) {
			t.Errorf("%s: sent without %v, arrived without %v", typ.Name, want, lost)
		}
	}
}

// A type that came later belongs to a level that is no lower: a node that does not know it would halt.
func TestNewTypesHaveALevel(t *testing.T) {
	levels := map[protoreflect.FieldNumber]int{}
	for _, typ := range command.Types() {
		req := testutil.FillFields(typ.Zero, func() any { return testutil.FillFields(lockcluster.PutDocument{}, nil) }).(lockcluster.Request)
		b, err := command.EncodeCommand(sampleID, req)
		if err != nil {
			t.Fatal(err)
		}
		var c logpb.Command
		if err := proto.Unmarshal(b, &c); err != nil {
			t.Fatal(err)
		}
		m := c.ProtoReflect()
		levels[m.WhichOneof(m.Descriptor().Oneofs().ByName("request")).Number()] = typ.Level
	}
	highest := 0
	for _, number := range slices.Sorted(maps.Keys(levels)) {
		if levels[number] < highest {
			t.Errorf("request %d of the log came after level %d, and has level %d: set its Level", number, highest, levels[number])
		}
		highest = max(highest, levels[number])
	}
	if highest > command.LevelMax { // a level may bring new fields only
		t.Errorf("the newest type has level %d of %d", highest, command.LevelMax)
	}
}

// A level gets no further types: nodes that were released with it would halt on them.
func TestLevelsKeepTheirTypes(t *testing.T) {
	got := map[int]int{}
	for _, typ := range command.Types() {
		got[typ.Level]++
	}
	if want := (map[int]int{0: 20, command.LevelQueues: 8, command.LevelUsers: 3}); !maps.Equal(got, want) {
		t.Errorf("types by level: %v, want %v: give a new type a new level in level.go, and add that level here", got, want)
	}
}

// The table of request types has a complete entry for each request of the log.
func TestTableIsComplete(t *testing.T) {
	names := map[string]bool{}
	for _, typ := range command.Types() {
		if typ.Name == "" || names[typ.Name] || typ.Permission < lockcluster.RoleViewer || typ.Permission > lockcluster.RoleNode {
			t.Errorf("%T: name %q, permission %d", typ.Zero, typ.Name, typ.Permission)
		}
		names[typ.Name] = true
		if typ.InTransaction && !typ.ForClients() || typ.ForClients() == (typ.Permission == lockcluster.RoleNode) && typ.Permission != lockcluster.RoleOperator {
			t.Errorf("%s is for permission %d, and clients may send it: %t", typ.Name, typ.Permission, typ.ForClients())
		}
	}
	fields := (*logpb.Command)(nil).ProtoReflect().Descriptor().Oneofs().ByName("request").Fields()
	if fields.Len() != len(names) {
		t.Errorf("%d types of request, %d in the log", len(names), fields.Len())
	}
}

// A client's request that names a namespace is about it. Whether the gate holds the request back depends on that.
func TestRequestsTellTheirNamespace(t *testing.T) {
	for _, typ := range command.Types() {
		req := testutil.FillFields(typ.Zero, func() any { return testutil.FillFields(lockcluster.PutDocument{}, nil) }).(lockcluster.Request)
		names := false
		for _, field := range []string{"Namespace", "Key"} {
			f, ok := reflect.TypeOf(req).FieldByName(field)
			names = names || ok && (field == "Namespace" || f.Type == reflect.TypeFor[lockcluster.Key]())
		}
		if names && typ.Method != "" && command.NamespaceOf(req) == "" {
			t.Errorf("%s is about no namespace: set it in the table", typ.Name)
		}
	}
}
