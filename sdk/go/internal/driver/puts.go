package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"ringfort.example/ringfort"
)

func puts(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
	value := bytes.Repeat([]byte("x"), 100)
	put := func(key string) error {
		_, err := client.Put(ctx, key, value)
		return err
	}
	if c.Plain != "" {
		plain := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: c.Callers}}
		defer plain.CloseIdleConnections()
		put = func(key string) error { return putPlain(plain, c.Plain+"/v1/kv/"+key, value) }
	}
	var done atomic.Int64
	var callers sync.WaitGroup
	errs, end := make([]error, c.Callers), time.Now().Add(time.Duration(c.Seconds*float64(time.Second)))
	for caller := range c.Callers {
		callers.Add(1)
		go func() {
			defer callers.Done()
			prefix := "bench/" + strconv.Itoa(caller) + "/"
			for n := 0; errs[caller] == nil && time.Now().Before(end); n++ {
				errs[caller] = put(prefix + strconv.Itoa(n%1000))
				done.Add(1)
			}
		}()
	}
	callers.Wait()
	return done.Load(), errors.Join(errs...)
}

func putPlain(client *http.Client, url string, value []byte) error {
	request, err := http.NewRequest(http.MethodPut, url, bytes.NewReader(value))
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err = io.Copy(io.Discard, response.Body); err == nil && response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return err
}
