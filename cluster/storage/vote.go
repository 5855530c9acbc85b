package storage

import (
	"bytes"
	"encoding/binary"
)

// Raft writes the term and the candidate of a vote separately, and repeats a stored vote without
// comparing logs. After a crash between the two writes, the candidate of an earlier term would get
// a vote whatever its log. So the vote is one record under keyLastVoteCand: this mark, the term
// (8 bytes) and the candidate. keyLastVoteTerm only says that the node may have voted in that term.
//
// Earlier releases read the record as an unknown candidate, which is safe.
const voteMark = "\x00vote"

// voteRecord returns the record of a vote for candidate in the term that raft has written last.
func (s *guardedStable) voteRecord(candidate []byte) ([]byte, error) {
	term, err := s.GetUint64([]byte(keyLastVoteTerm))
	return append(binary.BigEndian.AppendUint64([]byte(voteMark), term), candidate...), err
}

// candidateOf returns the candidate of a stored vote. If the record is of another term, or names
// none (earlier releases), it returns a value that equals no candidate: raft then grants no vote in
// that term.
func (s *guardedStable) candidateOf(record []byte) ([]byte, error) {
	prefix, err := s.voteRecord(nil)
	if candidate, ok := bytes.CutPrefix(record, prefix); ok {
		return candidate, err
	}
	return []byte(voteMark), err
}
