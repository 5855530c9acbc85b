package bridge

// Names of release cbb9c9f, kept so that its programs compile.

// Change calls [Changes].
//
// Deprecated: Use [Changes].
func Change(site Site, current map[string]string, name, value string) (map[string]string, error) {
	return Changes(site, current, []Assignment{{name, value}})
}

// Judge calls [NormalizeAll].
//
// Deprecated: Use [NormalizeAll].
func Judge(assignments []Assignment) (map[string]string, error) {
	return NormalizeAll(assignments)
}
