// Command codeq is the producer and the worker with codeq. ../../libraries.py describes the modes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"codeq"
)

type payload struct {
	Text string `json:"text"`
}

func main() {
	if os.Args[1] == "work" {
		codeq.Run(codeq.Consume("bench", func(context.Context, payload) error { return nil }))
		return
	}
	client := codeq.New()
	for {
		var count int
		if _, err := fmt.Scanln(&count); err != nil {
			return
		}
		for range count {
			if _, err := client.Create(context.Background(), "bench", payload{strings.Repeat("x", 100)}); err != nil {
				log.Fatal(err)
			}
		}
		fmt.Println()
	}
}
