// Package placement decides which backends a node uses, which nodes attract an address, and which node does singleton
// work. Its functions are pure: a view goes in, and a choice with its reason comes out.
//
// A node chooses its backends alone, so it also uses what only it has observed (state.BackendOf.PathFault). All nodes
// must elect alike, so elections read only records and liveness.
package placement
