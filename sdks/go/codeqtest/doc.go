// Package codeqtest provides servers for the tests of producers and handlers.
//
// [StartServer] starts the real program, with all its rules and a clock that the test advances:
//
//	server := codeqtest.StartServer(t)
//	server.Start(t, codeq.Handle("mail", send)) // until the test ends
//	task, err := server.Client().Create(ctx, "mail", "you@example.org", codeq.Delay(time.Hour))
//	server.Advance(t, time.Hour)
//
// [NewServer] needs no program. It imitates a part of the rules in memory.
package codeqtest
