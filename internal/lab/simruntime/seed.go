//go:build simruntime

package simruntime

import _ "unsafe" // for go:linkname

// Seed seeds all of the runtime's random choices in the next bubble. Call it once, outside the bubble.
func Seed(seed uint64) { start(seed) }

//go:linkname start runtime.simStart
func start(seed uint64)
