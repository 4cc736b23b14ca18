package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"sync/atomic"
	"time"

	"example.com/backend/wukong"
)

const (
	groupChannelType = 2
	reasonSuccess    = 1

	requestTimeout = 5 * time.Second
	retryDelay     = 500 * time.Millisecond
	maxAttempts    = 20
)

// Cluster sends requests to one node, and moves to the next node when it fails. It is safe for concurrent use.
type Cluster struct {
	nodes   []*wukong.Client
	current atomic.Int64
}

// NewCluster returns a client for the nodes with the given API URLs.
func NewCluster(urls []string, backendToken string) (*Cluster, error) {
	withTimeout := wukong.WithHTTPClient(&http.Client{Timeout: requestTimeout})
	withToken := wukong.WithRequestEditorFn(func(_ context.Context, request *http.Request) error {
		request.Header.Set("token", backendToken)
		return nil
	})
	cluster := &Cluster{}
	for _, url := range urls {
		node, err := wukong.NewClient(url, withTimeout, withToken)
		if err != nil {
			return nil, err
		}
		cluster.nodes = append(cluster.nodes, node)
	}
	return cluster, nil
}

// AddMember adds a user to a group, and creates the group if it doesn't exist.
// Don't remove the user concurrently, because a retry would undo the removal.
func (c *Cluster) AddMember(ctx context.Context, group, uid string) error {
	body := wukong.NewSubscribersBody{ChannelId: group, Subscribers: []string{uid}}
	return c.retry(ctx, &wukong.Ok{}, func(node *wukong.Client) (*http.Response, error) {
		return node.PostChannelSubscriberAdd(ctx, body)
	})
}

// SendText sends a text message to a group, and returns the message's id.
func (c *Cluster) SendText(ctx context.Context, group, sender, text string) (int64, error) {
	payload, err := json.Marshal(map[string]any{"type": 1, "content": text})
	if err != nil {
		return 0, err
	}
	// All attempts use the same client_msg_no, so the server stores the message only once.
	body := wukong.SendBody{
		ChannelId:   group,
		ChannelType: groupChannelType,
		FromUid:     &sender,
		ClientMsgNo: new(rand.Text()),
		Payload:     payload,
	}
	var sent wukong.SentShape
	err = c.retry(ctx, &sent, func(node *wukong.Client) (*http.Response, error) {
		return node.PostMessageSend(ctx, nil, body)
	})
	if err != nil {
		return 0, err
	}
	// A rejected message also returns HTTP 200.
	if sent.Reason != reasonSuccess {
		return 0, fmt.Errorf("the message was rejected with reason %d", sent.Reason)
	}
	return sent.MessageId, nil
}

// retry sends a request until a node handles it, and decodes the response into result.
// A failed attempt may have taken effect, so the request must be safe to repeat.
func (c *Cluster) retry(ctx context.Context, result any, send func(*wukong.Client) (*http.Response, error)) error {
	for attempt := 1; ; attempt++ {
		index := c.current.Load()
		response, err := send(c.nodes[index])
		if err == nil {
			err = decodeResponse(response, result)
			isRejected := response.StatusCode >= 400 && response.StatusCode < 500
			if err == nil || isRejected {
				return err
			}
		}
		if attempt == maxAttempts || ctx.Err() != nil {
			return err
		}
		log.Printf("%s failed, trying the next node: %v", c.nodes[index].Server, err)
		c.current.CompareAndSwap(index, (index+1)%int64(len(c.nodes)))
		time.Sleep(retryDelay)
	}
}

func decodeResponse(response *http.Response, result any) error {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("HTTP %d: %s", response.StatusCode, body)
	}
	return json.Unmarshal(body, result)
}
