package rpc

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/backpressure"
)

// queuedMax is how many bytes of a connection's complete requests may wait for the budget before more are refused.
const queuedMax = 1 << 20

var errRequestRefused = fmt.Errorf("%w: large requests and unread responses take all memory set aside for them: retry, or send fewer at once",
	lockcluster.ErrOverloaded)

// reserveRequest charges a client's complete request to the budget until its call ends. The response reuses that room.
func reserveRequest(ctx context.Context, req proto.Message) error {
	size := proto.Size(req)
	if size <= backpressure.Small {
		return nil
	}
	room, ok := ctx.Value(answerRoomKey{}).(*answerRoom)
	if !ok {
		return nil // nodes must not wait for clients
	}
	room.taken, ok = room.budget.TryTake(int64(size))
	if ok {
		return nil
	}
	queued := &connOf(ctx).queued
	ahead := queued.Add(int64(size)) - int64(size)
	defer queued.Add(-int64(size))
	if ahead >= queuedMax || reserve(ctx, size) != nil {
		return errRequestRefused
	}
	return nil
}
