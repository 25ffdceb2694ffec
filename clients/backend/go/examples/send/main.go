// Sets a profile, sends a message and prints a user's token.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"carillon.dev/backend"
	v1 "carillon.dev/backend/carillonv1"
	"google.golang.org/protobuf/proto"
)

func main() {
	client := must(backend.NewClient(backend.Options{
		Endpoints: strings.Split(os.Getenv("CARILLON_ENDPOINTS"), ","),
		APIKey:    os.Getenv("CARILLON_API_KEY"),
		CA:        must(os.ReadFile("ca.pem")),
	}))
	defer client.Close()
	acme := &v1.UserUpdate{UserId: "acme", Update: &v1.ProfileUpdate{Name: proto.String("Acme")}}
	must(client.Backend().UpdateUsers(context.Background(), &v1.UpdateUsersRequest{Users: []*v1.UserUpdate{acme}}))
	welcome := &v1.SendMessageRequest{ConversationId: "@alice", Content: &v1.Content{Text: "Welcome from Go!"}}
	must(client.AsUser("acme").SendMessage(context.Background(), welcome))
	key := must(os.ReadFile("token-key.pem"))
	signer := must(backend.NewTokenSigner(backend.SignerOptions{PrivateKey: key, KeyID: "key-1"}))
	fmt.Println(must(signer.Mint("alice", backend.TokenOptions{}))) // for Alice's app
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
