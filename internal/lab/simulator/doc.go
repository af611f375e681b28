// Package simulator runs a whole cluster and its clients under seeded random faults, on virtual time.
//
//	seed -> scenario -> cluster + workload + faults -> history -> check.Result
//
// The nodes, Raft, TLS, QUIC, the SDK and the web server are the real code. Only the network (package simnet), the disks
// (package simdisk) and the clock (testing/synctest) are simulated. Package simruntime patches the runtime so that the
// seed determines the whole run: the same seed and source code reproduce it packet for packet.
//
// A run consists of rounds. In each round, process, network and disk faults overlap at random. Then all faults end, and
// the cluster must recover. At the end, the chaos tests' checker verifies everything that the clients saw.
//
// Build compiles the simulator, and Binary.Run runs one seed in its own process. docs/TESTING.md explains how to use the
// simulator.
package simulator
