// Prints the text of each new message.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"

	"carillon.dev/backend"
)

func main() {
	verifier, err := backend.NewWebhookVerifier(os.Getenv("CARILLON_WEBHOOK_SECRET"))
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("POST /chat-events", func(w http.ResponseWriter, r *http.Request) {
		events, err := verifier.Events(r.Body, r.Header)
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		for _, event := range events {
			if message := event.GetMessageCreated(); message != nil {
				fmt.Println(message.GetContent().GetText())
			}
		}
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
