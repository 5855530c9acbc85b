package userfile

import (
	"bytes"
	"fmt"
	"sort"
	"unicode"
)

// Invisible explains why parse rejects a text, if the cause is a character that editors do not show, as in text copied from
// a web page. It returns the first one whose replacement changes the error, or line 0. The advice does not quote the text.
func Invisible(text []byte, parse func([]byte) error) (line int, advice string) {
	runes := bytes.Runes(Text(text))
	parsePlain := func(n int) error { // with the first n characters made plain
		return parse(append(bytes.Map(plain, []byte(string(runes[:n]))), string(runes[n:])...))
	}
	err := parsePlain(0)
	changes := func(i int) bool {
		after := parsePlain(i + 1)
		return after == nil || after.Error() != err.Error()
	}
	if err == nil || !changes(len(runes)-1) {
		return 0, ""
	}
	at := sort.Search(len(runes)-1, changes)
	line, column := 1, 1
	for _, r := range runes[:at] {
		column++
		if r == '\n' {
			line, column = line+1, 1
		}
	}
	name, remedy := "an invisible character", "delete it"
	if plain(runes[at]) == ' ' {
		name, remedy = "a special space", "replace it with a plain space"
	}
	if runes[at] == '\u00a0' {
		name = "a no-break space"
	}
	return line, fmt.Sprintf("column %d has %s (%U): %s", column, name, runes[at], remedy)
}

// plain returns what a character looks like: itself, a space, or nothing (-1).
func plain(r rune) rune {
	switch {
	case r == '\t' || r == '\n' || r == '\r':
		return r
	case unicode.Is(unicode.Zs, r):
		return ' '
	case unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
		return -1
	}
	return r
}
