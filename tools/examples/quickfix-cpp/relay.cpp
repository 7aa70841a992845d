// Connects a QuickFIX C++ session to stdin and stdout. It takes the path of a settings file with
// one session, and runs until stdin ends. The manual's page docs/internals/testing.md
// describes the lines.

#include <quickfix/Application.h>
#include <quickfix/MessageStore.h>
#include <quickfix/Session.h>
#include <quickfix/SessionSettings.h>
#include <quickfix/SocketAcceptor.h>
#include <quickfix/SocketInitiator.h>

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <iostream>
#include <sstream>
#include <string>

namespace {

class Relay : public FIX::NullApplication {
 public:
  explicit Relay(bool accepts) : accepts_(accepts) {}

  void send(const std::string& line) {
    FIX::Message message;
    std::istringstream fields(line);
    for (std::string field; std::getline(fields, field, '|');) {
      const int tag = std::stoi(field);
      const std::string value = field.substr(field.find('=') + 1);
      if (FIX::Message::isHeaderField(tag)) {
        message.getHeader().setField(tag, value);
      } else {
        message.setField(tag, value);
      }
    }
    if (FIX::Session* current = session_) {
      current->send(message);
    }
  }

 private:
  void onLogon(const FIX::SessionID& id) override {
    session_ = FIX::Session::lookupSession(id);
    print("logon");
  }

  void onLogout(const FIX::SessionID&) override {
    if (!accepts_) {
      session_ = nullptr;
    }
    print("logout");
  }

  void fromApp(const FIX::Message& message, const FIX::SessionID&) noexcept override {
    print("in " + message.toString());
  }

  void fromAdmin(const FIX::Message& message, const FIX::SessionID&) noexcept override {
    print("in " + message.toString());
  }

  void toAdmin(FIX::Message& message, const FIX::SessionID&) override {
    print("out " + message.toString());
  }

  static void print(std::string line) {
    std::replace(line.begin(), line.end(), '\x01', '|');
    std::puts(line.c_str());
    std::fflush(stdout);
  }

  // An acceptor stores messages for a resend while it is logged out.
  const bool accepts_;
  // The session while it takes messages.
  std::atomic<FIX::Session*> session_{nullptr};
};

template <typename Connector>
void run(const FIX::SessionSettings& settings, bool accepts) {
  Relay relay(accepts);
  FIX::MemoryStoreFactory store;
  Connector connector(relay, store, settings);
  connector.start();
  for (std::string line; std::getline(std::cin, line);) {
    relay.send(line);
  }
  connector.stop();
}

}  // namespace

int main(int count, char** arguments) {
  if (count != 2) {
    std::cerr << "usage: relay SETTINGS\n";
    return 2;
  }
  try {
    const FIX::SessionSettings settings(arguments[1]);
    const std::string role =
        settings.size() == 1
            ? settings.get(*settings.getSessions().begin()).getString("ConnectionType")
            : throw FIX::ConfigError("expected one session");
    if (role == "acceptor") {
      run<FIX::SocketAcceptor>(settings, true);
    } else {
      run<FIX::SocketInitiator>(settings, false);
    }
  } catch (const std::exception& error) {
    std::cerr << "relay: " << error.what() << '\n';
    return 1;
  }
}
