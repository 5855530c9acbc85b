package forge

import (
	"fmt"
	"regexp"
	"strings"
)

func isGlob(dir string) bool { return strings.ContainsAny(dir, "*?[") }

// globToRegexp translates a glob of the doublestar library, which Atlantis uses for -d: *, ?, [class],
// {a,b}, backslash escapes, and ** as a whole path segment. It returns false for invalid syntax.
// Unusual globs, such as "a***" or "a*/**", can match differently; the table in testdata has the common ones.
func globToRegexp(glob string) (string, bool) {
	var out strings.Builder
	g, depth := []rune(glob), 0
	for i := 0; i < len(g); i++ {
		rest := string(g[i:min(i+4, len(g))])
		segmentStart := i == 0 || g[i-1] == '/' || depth > 0 && (g[i-1] == '{' || g[i-1] == ',')
		switch r := g[i]; {
		case rest == "/**" || depth > 0 && (rest == "/**," || rest == "/**}"):
			out.WriteString("(/.*)?")
			i += 2
		case segmentStart && strings.HasPrefix(rest, "**/"):
			out.WriteString("(.*/)?")
			i += 2
		case segmentStart && rest == "**":
			out.WriteString(".*")
			i++
		case r == '*':
			out.WriteString("[^/]*")
		case r == '?':
			out.WriteString("[^/]")
		case r == '[':
			class, length := globClass(g[i+1:])
			if length == 0 {
				return "", false
			}
			out.WriteString(class)
			i += length
		case r == '{':
			out.WriteString("(")
			depth++
		case r == ',' && depth > 0:
			out.WriteString("|")
		case r == '}':
			if depth--; depth < 0 {
				return "", false
			}
			out.WriteString(")")
		default:
			if r == '\\' {
				if i++; i == len(g) {
					return "", false
				}
			}
			out.WriteString(regexp.QuoteMeta(string(g[i])))
		}
	}
	return "(?s)^" + out.String() + "$", depth == 0
}

// globClass translates the character class that follows a "[". The length includes the "]", and is 0
// if the class is empty or unterminated.
func globClass(g []rune) (class string, length int) {
	first := 0
	if len(g) > 0 && (g[0] == '^' || g[0] == '!') {
		class, first = "^", 1
	}
	for i := first; i < len(g); i++ {
		switch {
		case g[i] == ']' && i == first:
			return "", 0
		case g[i] == ']':
			return "[" + class + "]", i + 1
		case g[i] == '-':
			class += "-"
			continue
		case g[i] == '\\' && i+1 < len(g):
			i++
		}
		class += fmt.Sprintf(`\x{%x}`, g[i])
	}
	return "", 0
}
