// Transfers 5 from account 1 to account 2 of the example `payments`, exactly once, with a generated client.
//
//	java -jar openapi-generator-cli.jar generate -i $GATEWAY/openapi.json -g go -o api -p withGoMod=false --global-property apis,models,supportingFiles,apiTests=false
//	go mod init example && go mod tidy && go run .
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	generated "example/api"
)

const attemptsMax = 60

func main() {
	configuration := generated.NewConfiguration()
	configuration.Servers = generated.ServerConfigurations{{URL: os.Getenv("GATEWAY")}}
	configuration.HTTPClient = &http.Client{Timeout: 15 * time.Second}
	api := generated.NewAPIClient(configuration).DefaultAPI
	login := context.WithValue(context.Background(), generated.ContextAccessToken, os.Getenv("TOKEN"))
	command := generated.Command{Transfer: &generated.Transfer{From: "1", To: "2", Amount: "5"}}
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		log.Fatal(err)
	}

	for attempt := 1; ; attempt++ {
		reply, response, err := api.PostCommand(login).IdempotencyKey(fmt.Sprintf("%x", key)).Body(command).Execute()
		if err == nil {
			// The generated code does not decode a reply that is a bare string.
			fmt.Println(strings.Trim(reply, `"`))
			return
		}
		mayRepeat := response == nil || slices.Contains([]int{200, 408, 429, 502, 503, 504}, response.StatusCode)
		if !mayRepeat || attempt == attemptsMax {
			log.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}
