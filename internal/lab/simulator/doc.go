// Package simulator runs a whole cluster and its clients under seeded random faults, on virtual time.
//
//	seed -> scenario -> cluster + workload + faults -> history -> check.Result
//
// The nodes, Raft, TLS, QUIC, the SDK and the web front are the real code. Only the network (package simnet), the disks
// (package simdisk) and the clock (testing/synctest) are simulated. The patched runtime of package simruntime makes a
// run a function of its seed, so the same source code repeats it packet for packet.
//
// A run consists of rounds. In each round, process, network and disk faults overlap at random. Then all faults end, and
// the cluster must recover. At the end, the checker of the chaos tests judges everything that the clients saw.
//
// Build compiles the simulator, and Binary.Run runs one seed in a process of its own. docs/TESTING.md explains how to use
// it.
package simulator
