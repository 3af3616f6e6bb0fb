module ringfort.example/ringfort

go 1.23
