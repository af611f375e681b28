//go:build simruntime

package simruntime

import _ "unsafe" // for go:linkname

// Seed makes the next bubble a function of seed. Call it once, outside the bubble.
func Seed(seed uint64) { start(seed) }

//go:linkname start runtime.simStart
func start(seed uint64)
