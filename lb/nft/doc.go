// Package nft is nodenet's one layer over nftables: a small language of tables, sets, chains and rules, and three
// things that can be done with a Ruleset.
//
//	print    text.go, ruleset.go   as nft text
//	program  compile.go, conn.go   in one transaction (Ops); kernel.go reads it back, watch.go sees others change it
//	trace    trace.go              a virtual packet passes the rules, without a kernel
//
// A new statement is a type in stmt.go, and one case in each of text.go, compile.go and trace.go. The package knows
// nothing of services or networks.
package nft
