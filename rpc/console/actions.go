package console

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/migration/controller"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const actionTimeout = 10 * time.Second

// action is a change that an operator confirms. GET shows the confirmation, POST executes it.
type action struct {
	Verb        string // the heading, before the target
	Effect      string
	Back        string // the view that shows the result
	NeedsReason bool
	extra       time.Duration // beyond actionTimeout
	// preview fills in the confirmation, or fails if the action would. It may be nil.
	preview func(context.Context, request) error
	run     func(context.Context, request) (done string, err error)
}

// request is one use of an action.
type request struct {
	*view
	client         *client.Client
	target, reason string
}

func (r request) admin() agent.Admin { return agent.NewAdmin(r.client, r.Namespace()) }

var actions = map[string]*action{
	"release": {
		Verb: "Force-release", Back: ViewLocks, NeedsReason: true, preview: previewRelease, run: release,
		Effect: "The holder's plan is discarded, and the next waiter gets the lock. An apply that is already running is not stopped. " +
			"If the lock is held in a session (locks run), its command is stopped, and can overlap the next holder until it has exited.",
	},
	"cancel": {
		Verb: "Cancel ticket", Back: ViewQueues, preview: previewCancel, run: cancelWait,
		Effect: "The request loses its place in the queue.",
	},
	"drain": {
		Verb: "Drain replica", Back: viewReplicas,
		Effect: "It hands over each pull request when its commands have finished, and takes none until it is undrained, even after a restart.",
		run: func(ctx context.Context, r request) (string, error) {
			return "Drained " + r.target + ".", r.admin().Drain(ctx, r.target)
		},
	},
	"undrain": {
		Verb: "Undrain replica", Back: viewReplicas, Effect: "It takes pull requests again.",
		run: func(ctx context.Context, r request) (string, error) {
			return r.target + " takes pull requests again.", r.admin().Undrain(ctx, r.target)
		},
	},
	"resume": {
		Verb: "Resume", Back: viewReplicas,
		Effect: "The pull request is planned again. First check that Terraform has stopped, inspect the infrastructure, and release the state lock.",
		run: func(ctx context.Context, r request) (string, error) {
			return "Resumed " + r.target + ".", r.admin().Resume(ctx, r.target)
		},
	},
	"switch": {
		Verb: "Switch to", Back: viewMigration, NeedsReason: true, extra: controller.ChangeTimeout, preview: previewSwitch, run: switchSystem,
		Effect: "That system becomes active on all nodes at once. Requests wait during the switch.",
	},
}

func (h *handler) act(w http.ResponseWriter, r *http.Request, v *view) error {
	a, confirmed := actions[v.Form.Get("action")], r.Method == http.MethodPost
	req := request{view: v, target: v.Form.Get("target"), reason: strings.TrimSpace(v.Form.Get("reason"))}
	switch v.Action = a; {
	case v.ReadOnly != nil:
		return v.ReadOnly
	case a == nil || req.target == "":
		return invalid("unknown action, or no target")
	case confirmed && a.NeedsReason && req.reason == "":
		return invalid("a reason is required")
	case !confirmed && a.preview == nil:
		return nil
	}
	extendDeadline(w, actionTimeout+a.extra)
	// Closing the tab must not interrupt a confirmed action.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTimeout+a.extra)
	defer cancel()
	return h.withClient(r, v, func(c *client.Client) (err error) {
		if req.client = c; !confirmed {
			return a.preview(ctx, req)
		}
		done, err := a.run(ctx, req)
		if err == nil {
			v.Done = done
		}
		return err
	})
}

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", lockcluster.ErrRefused, fmt.Sprintf(format, args...))
}

func heldLock(ctx context.Context, r request) (*lockcluster.Lock, error) {
	lock, _, err := r.client.GetLock(ctx, r.Namespace(), r.target)
	if err == nil && lock == nil {
		err = refused("%s is not locked", r.target)
	}
	return lock, err
}

func previewRelease(ctx context.Context, r request) error {
	lock, err := heldLock(ctx, r)
	if err != nil {
		return err
	}
	r.Grant = lock.Token.String()
	r.Facts = []string{"Holder: " + lock.Owner.String(), "Age: " + Age(time.Now(), lock.AcquiredAt)}
	if lock.User != "" {
		r.Facts = append(r.Facts, "User: "+lock.User)
	}
	if lock.Reason != "" {
		r.Facts = append(r.Facts, "Reason: "+lock.Reason)
	}
	return nil
}

// release releases only the grant that the confirmation showed.
func release(ctx context.Context, r request) (string, error) {
	lock, err := heldLock(ctx, r)
	if err != nil {
		return "", err
	}
	changed := refused("%s was released or granted again after the confirmation was shown: check its holder", r.target)
	if lock.Token.String() != r.Form.Get("grant") {
		return "", changed
	}
	actor := "console"
	if r.User != nil {
		actor = r.User.Name
	}
	result, err := r.client.Do(ctx, lockcluster.RequestID{}, lockcluster.ForceRelease{
		Namespace: r.Namespace(), Text: lock.Key.Text(), Token: lock.Token, Actor: actor, Reason: r.reason,
	})
	switch {
	case err != nil:
		return "", err
	case result.Status == lockcluster.StatusNotHolder || result.Status == lockcluster.StatusNotFound:
		return "", changed
	case result.Status != lockcluster.StatusReleased:
		return "", refused("not released: %s", result.Text)
	}
	return fmt.Sprintf("Released %s, which %s held.", lock.Key.Text(), lock.Owner), nil
}

func waitingTicket(ctx context.Context, r request) (*lockcluster.Ticket, error) {
	number, err := strconv.ParseUint(r.target, 10, 64)
	if err != nil {
		return nil, invalid("ticket %q is not a number", r.target)
	}
	result, ticket, err := r.client.Ticket(ctx, r.Namespace(), number)
	if err == nil && (result.Status != lockcluster.StatusWaiting || ticket == nil) {
		err = refused("ticket %d is not waiting", number)
	}
	return ticket, err
}

func previewCancel(ctx context.Context, r request) error {
	ticket, err := waitingTicket(ctx, r)
	if err == nil {
		r.Facts = []string{"Waiter: " + ticket.Owner.String(), "Lock: " + ticket.WaitsFor}
	}
	return err
}

func cancelWait(ctx context.Context, r request) (string, error) {
	ticket, err := waitingTicket(ctx, r) // nodes of an earlier release would release the locks of a granted one
	if err != nil {
		return "", err
	}
	result, err := r.client.Do(ctx, lockcluster.RequestID{}, lockcluster.CancelWait{Namespace: r.Namespace(), Ticket: ticket.Number})
	if err == nil && result.Status != lockcluster.StatusCancelled && result.Status != lockcluster.StatusReleased {
		err = refused("not cancelled: %s %s", result.Status, result.Text)
	}
	return fmt.Sprintf("Cancelled the wait of %s.", ticket.Owner), err
}

func previewSwitch(ctx context.Context, r request) error {
	result, err := r.client.Switch(ctx, lockcluster.SwitchRequest{To: r.target, DryRun: true})
	r.Facts = result.Checks
	return err
}

func switchSystem(ctx context.Context, r request) (string, error) {
	result, err := r.client.Switch(ctx, lockcluster.SwitchRequest{To: r.target, Reason: r.reason})
	return fmt.Sprintf("The %s system is active.", result.To), err
}
