// Package lockclusterv1 holds the generated messages and services of the gRPC API.
package lockclusterv1

// Names of release cbb9c9f, kept so that its programs compile.

// Space is an alias.
//
// Deprecated: Use [RecordKind].
type Space = RecordKind

// Space_SPACE_UNSPECIFIED is an alias.
//
// Deprecated: Use [RecordKind_RECORD_KIND_UNSPECIFIED].
const Space_SPACE_UNSPECIFIED = RecordKind_RECORD_KIND_UNSPECIFIED //nolint:revive // the name that protoc generated

// Space_SPACE_LOCK is an alias.
//
// Deprecated: Use [RecordKind_RECORD_KIND_LOCK].
const Space_SPACE_LOCK = RecordKind_RECORD_KIND_LOCK //nolint:revive // the name that protoc generated

// Space_SPACE_COMMAND is an alias.
//
// Deprecated: Use [RecordKind_RECORD_KIND_COMMAND].
const Space_SPACE_COMMAND = RecordKind_RECORD_KIND_COMMAND //nolint:revive // the name that protoc generated

// Space_SPACE_DOCUMENT is an alias.
//
// Deprecated: Use [RecordKind_RECORD_KIND_DOCUMENT].
const Space_SPACE_DOCUMENT = RecordKind_RECORD_KIND_DOCUMENT //nolint:revive // the name that protoc generated

// GetSpace calls [Condition.GetKind].
//
// Deprecated: Use [Condition.GetKind].
func (x *Condition) GetSpace() Space {
	return x.GetKind()
}

// GetSpace calls [RangeCondition.GetKind].
//
// Deprecated: Use [RangeCondition.GetKind].
func (x *RangeCondition) GetSpace() Space {
	return x.GetKind()
}
