package main

import (
	"context"
	"log"
	"os"

	"carillon.dev/backend"
	v1 "carillon.dev/backend/carillonv1"
)

func main() {
	client, err := backend.NewClient(backend.Options{Endpoints: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	hello := &v1.SendMessageRequest{ConversationId: "@alice", Content: &v1.Content{Text: "Hello from Go!"}}
	log.Println(client.AsUser("acme").SendMessage(context.Background(), hello))
}
