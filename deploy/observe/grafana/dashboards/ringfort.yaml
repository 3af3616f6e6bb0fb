apiVersion: 1
providers:
  - {name: Ringfort, type: file, options: {path: /etc/ringfort/dashboard.json}}
