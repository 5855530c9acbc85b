package compat

import "time"

// ReplanKeep is how long a lock is kept for a pull request that has released it to plan again
// (the Keep of a Release). Atlantis releases all locks of a plan first and retakes each when its project's turn comes,
// so the limit has to cover the plans of the earlier projects. The end of the plan hands over what was not retaken.
const ReplanKeep = 10 * time.Minute

// UnlockScriptSHA names the Lua script by which a plan releases a lock of its own pull request.
const UnlockScriptSHA = "c09313c9247bdb6383a96b527fe8492ef19a1eeb"
