package forge

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"
)

// quotedMax limits a text in [Literal], in characters.
const quotedMax = 1000

// Bitbucket Cloud's and Azure DevOps's mentions are tokens of their own, which a code span may not disable.
var inert = strings.NewReplacer("`", "'", "@{", "@ {", "@<", "@ <")

// Literal returns a user's text as a Markdown code span on one line, so it is no mention, link or quick action.
func Literal(text string) string {
	words := strings.FieldsFunc(inert.Replace(text), func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsGraphic(r) })
	line := fmt.Sprintf("%.*s", quotedMax, cmp.Or(strings.Join(words, " "), " "))
	if strings.HasSuffix(line, `\`) { // some renderers would escape the closing backtick
		line += " "
	}
	return "`" + line + "`"
}
