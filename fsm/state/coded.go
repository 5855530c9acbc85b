package state

import "github.com/lockcluster/lockcluster"

// coded returns res with a reason whose text is no part of the state: only code and args are encoded.
// Each argument is a plain value, such as a name or a number, never a phrase.
func coded(res lockcluster.Result, code lockcluster.Code, args ...string) lockcluster.Result {
	res.Code, res.Args, res.Text = code, args, code.Text(args)
	return res
}
