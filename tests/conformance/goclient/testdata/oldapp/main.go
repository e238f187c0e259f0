// Command oldapp is an application that shares libraries with Liana's server, but at older versions.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/clients/go/client"
)

func main() {
	c, err := client.New(client.Config{Addrs: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	var result client.IncrResult
	for range 20 { // The later calls are multiplexed.
		result, err = c.IncrBy(context.Background(), client.Counter{Key: "k"}, 1)
		if err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(result.Value)
}
