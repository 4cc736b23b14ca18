// A small backend for Wukong. It creates a group, and sends each line of its input to that group.
package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

func main() {
	go serveWebhook(cmp.Or(os.Getenv("WEBHOOK_PORT"), "5480"), requireEnv("WK_WUKONG_WEBHOOKSECRET"))
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	token, err := signLoginToken("bob", requireEnv("WK_WUKONG_TOKENSECRET"))
	if err != nil {
		return err
	}
	fmt.Println("login token for bob:", token)

	urls := strings.Split(cmp.Or(os.Getenv("WUKONG_API"), "http://127.0.0.1:5001"), ",")
	cluster, err := NewCluster(urls, requireEnv("WK_BACKENDTOKEN"))
	if err != nil {
		return err
	}
	group := "lunch-" + rand.Text()
	if err := cluster.AddMember(ctx, group, "alice"); err != nil {
		return err
	}
	if err := cluster.AddMember(ctx, group, "bob"); err != nil {
		return err
	}
	fmt.Println("type messages for the group", group)

	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		id, err := cluster.SendText(ctx, group, "alice", lines.Text())
		if err != nil {
			return err
		}
		fmt.Println("sent message", id)
	}
	return lines.Err()
}

// signLoginToken returns a token with which the user's app can connect for an hour.
func signLoginToken(uid, secret string) (string, error) {
	now := time.Now()
	claims := jwt.RegisteredClaims{
		Subject:   uid,
		IssuedAt:  jwt.NewNumericDate(now),
		ExpiresAt: jwt.NewNumericDate(now.Add(time.Hour)),
	}
	return jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(secret))
}

func serveWebhook(port, secret string) {
	http.Handle("POST /webhook", webhookHandler(secret))
	server := http.Server{Addr: "127.0.0.1:" + port, ReadTimeout: 30 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func requireEnv(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("%s is not set; export the variables in backend.env", name)
	}
	return value
}
